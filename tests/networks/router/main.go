//go:build linux

// Router gives the links between machines a delay, a bandwidth, a maximum packet size and random
// loss. It reads IPv4 packets from a TUN device, and writes them back later or never, so it needs
// no netem.
//
// Each line of its input sets one direction of a link. Machines are named by the last byte of their
// addresses:
//
//	FROM TO DELAY_MS KBIT_PER_S MAX_PACKET_BYTES [LOSS_PERCENT]
package main

import (
	"bufio"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The queueing delay above which a link drops packets.
const maxQueue = 200 * time.Millisecond

type packet struct {
	arrival time.Time
	bytes   []byte
}

type link struct {
	delayMs, kbitPerS, maxPacketBytes, lossPercent int
	idleAt                                         time.Time
	inFlight                                       chan packet
}

func (l *link) send(bytes []byte) {
	wait := max(0, time.Until(l.idleAt))
	if len(bytes) > l.maxPacketBytes || wait > maxQueue || rand.IntN(100) < l.lossPercent {
		return
	}
	l.idleAt = time.Now().Add(wait + time.Duration(8*len(bytes))*time.Millisecond/time.Duration(l.kbitPerS))
	l.inFlight <- packet{l.idleAt.Add(time.Duration(l.delayMs) * time.Millisecond), bytes}
}

func (l *link) deliver(device int) {
	for next := range l.inFlight {
		time.Sleep(time.Until(next.arrival))
		must(unix.Write(device, next.bytes))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	device := must(unix.Open("/dev/net/tun", unix.O_RDWR, 0))
	request := must(unix.NewIfreq(os.Args[1]))
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	must(0, unix.IoctlIfreq(device, unix.TUNSETIFF, request))

	var mutex sync.Mutex
	links := map[[2]byte]*link{}
	go func() {
		const lastOfSource, lastOfDestination = 15, 19
		for {
			bytes := make([]byte, 2048)
			count := must(unix.Read(device, bytes))
			mutex.Lock()
			if l := links[[2]byte{bytes[lastOfSource], bytes[lastOfDestination]}]; l != nil {
				l.send(bytes[:count])
			}
			mutex.Unlock()
		}
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		// The appended field is the default of the loss.
		fields := strings.NewReader(lines.Text() + " 0")
		var ends [2]byte
		must(fmt.Fscan(fields, &ends[0], &ends[1]))
		mutex.Lock()
		l := links[ends]
		if l == nil {
			l = &link{inFlight: make(chan packet, 1<<14)}
			links[ends] = l
			go l.deliver(device)
		}
		must(fmt.Fscan(fields, &l.delayMs, &l.kbitPerS, &l.maxPacketBytes, &l.lossPercent))
		mutex.Unlock()
	}
}
