package redisserver

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
)

// Server ports, and their cluster bus ports (port + 10000), lie below the
// ephemeral range, which starts at 32768 on Linux and 49152 elsewhere. While a
// server restarts, any outgoing connection could take an ephemeral port,
// including one that dials that very port and connects to itself.
const (
	lowestPort  = 12000
	highestPort = 21999
)

// reservePort finds a free loopback port, and reserves it until the Closer is closed.
//
// If another test took the port of a killed server, that server would seem to be back
// without its data. So the reservation is a UDP socket with the same number, which
// other test binaries see too. An unrelated program may still take the port.
func reservePort() (int, io.Closer, error) {
	var last error
	for range 100 {
		port := lowestPort + rand.IntN(highestPort-lowestPort+1)
		reservation, err := reserve(port)
		if err == nil {
			return port, reservation, nil
		}
		last = err
	}
	return 0, nil, fmt.Errorf("no free port: %w", last)
}

func reserve(port int) (io.Closer, error) {
	reservation, err := net.ListenPacket("udp", loopback(port))
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", loopback(port))
	if err != nil {
		reservation.Close()
		return nil, err
	}
	l.Close()
	return reservation, nil
}

func loopback(port int) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
}
