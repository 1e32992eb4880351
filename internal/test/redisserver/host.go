package redisserver

import (
	"context"
	"crypto/tls"
	"errors"
	"math"
	"net"
	"slices"
)

// busOffset is the distance from a node's port to that of its cluster bus.
const busOffset = 10000

// A Host is a machine on a [Network]. It runs one server, or clients.
type Host struct {
	network   *Network
	source    net.IP
	announced net.IP
}

// NewHost adds a host for clients.
func (n *Network) NewHost() *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.hosts) == math.MaxUint8 {
		panic("redisserver: too many hosts")
	}
	id := byte(len(n.hosts) + 1)
	h := &Host{network: n, source: net.IPv4(127, 0, 1, id), announced: net.IPv4(127, 0, 2, id)}
	n.hosts = append(n.hosts, h)
	return h
}

// hostAt returns the host that dials from addr, or nil.
func (n *Network) hostAt(addr net.Addr) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.hosts {
		if h.source.Equal(addr.(*net.TCPAddr).IP) {
			return h
		}
	}
	return nil
}

// Dial is the go-redis Dialer of a client on h. Under EnvTLS, it speaks TLS.
func (h *Host) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: h.source}}
	conn, err := dialer.DialContext(ctx, network, addr)
	if err == nil && AllTLS() {
		conn = tls.Client(conn, TLSConfig())
	}
	return conn, err
}

// isCutOff reports whether h, which may be nil, was given to Partition.
func (h *Host) isCutOff() bool {
	if h == nil {
		return false
	}
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	return slices.Contains(h.network.cutOff, h)
}

// OnNetwork puts each server on a new host of n. StartSentinel does the same
// for the sentinels.
func OnNetwork(n *Network) Option {
	return func(s *Server) {
		s.host = n.NewHost()
		source := s.host.source.String()
		WithConfig("bind", source, "127.0.0.1")(s) // Redis 6 dials from the first
		if s.major >= 7 {
			WithConfig("bind-source-addr", source)(s)
		}
		withConfigs("replica-announce-ip", s.ip(), "cluster-announce-ip", s.ip())(s)
	}
}

// Host returns the server's host, or nil without OnNetwork.
func (s *Server) Host() *Host { return s.host }

// ip returns the address at which others reach s.
func (s *Server) ip() string {
	if s.host == nil {
		return "127.0.0.1"
	}
	return s.host.announced.String()
}

// joinNetwork starts the relays of a server that has found its port.
func (s *Server) joinNetwork() error {
	h := s.host
	if h == nil {
		return nil
	}
	return errors.Join(h.network.expose(h, s.port), h.network.expose(h, s.port+busOffset))
}
