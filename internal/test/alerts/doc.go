// Package alerts tests prometheus/alerts.yml against the metrics of real runs.
//
// Three hosts use the library in virtual time, observed by both the prometheus
// module and the otel module with its Prometheus exporter. promtool then
// evaluates the rules on what was scraped, with and without the documented
// scrape rule. It is a separate module because it needs the dependencies of both.
package alerts
