package transport

// A queue holds the calls that wait for a round trip. Urgent calls come first,
// and calls of equal priority keep their order.
type queue struct{ urgent, normal []*Call }

func (q *queue) len() int { return len(q.urgent) + len(q.normal) }

func (q *queue) push(c *Call) {
	if c.Request.Urgent {
		q.urgent = append(q.urgent, c)
	} else {
		q.normal = append(q.normal, c)
	}
}

// popBatch removes the calls for one round trip. It always takes the first
// call, whatever its weight.
func (q *queue) popBatch(maxCalls, maxWeight int) []*Call {
	batch := make([]*Call, 0, min(q.len(), maxCalls))
	for weight := 0; len(batch) < cap(batch); {
		list := &q.urgent
		if len(*list) == 0 {
			list = &q.normal
		}
		c := (*list)[0]
		weight += c.Request.weight()
		if len(batch) > 0 && (weight > maxWeight || c.Request.Unbatched || batch[0].Request.Unbatched) {
			break
		}
		batch = append(batch, c)
		(*list)[0] = nil
		if *list = (*list)[1:]; len(*list) == 0 {
			*list = nil
		}
	}
	return batch
}
