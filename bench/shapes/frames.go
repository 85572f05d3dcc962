package main

import (
	"encoding/binary"
	"io"
	"net"
)

// The opcodes of the requests that go-zookeeper lacks, or sends only when it reconnects.
const (
	opClose         int32 = -11
	opCreate        int32 = 1
	opSetWatches    int32 = 101
	opGetEphemerals int32 = 103
	opAddWatch      int32 = 106
)

// rawSession is a ZooKeeper session whose requests are lists of fields.
type rawSession struct{ net.Conn }

func openRaw() rawSession {
	session := rawSession{must(net.Dial("tcp", endpoints[0]))}
	session.exchange(int32(0), int64(0), int32(30_000), int64(0), "")
	return session
}

func (session rawSession) exchange(fields ...any) []byte {
	frame := make([]byte, 4)
	for _, field := range fields {
		if text, isText := field.(string); isText {
			frame = append(binary.BigEndian.AppendUint32(frame, uint32(len(text))), text...)
		} else {
			frame = must(binary.Append(frame, binary.BigEndian, field))
		}
	}
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	must(session.Write(frame))
	must(io.ReadFull(session, frame[:4]))
	response := make([]byte, binary.BigEndian.Uint32(frame))
	must(io.ReadFull(session, response))
	return response
}

// call sends a request that must succeed without an event, and returns the body of its response.
func (session rawSession) call(opcode int32, fields ...any) []byte {
	const xid = 1
	response := session.exchange(append([]any{int32(xid), opcode}, fields...)...)
	expect(int(binary.BigEndian.Uint32(response)), xid)
	expect(int(binary.BigEndian.Uint32(response[12:])), 0)
	return response[16:]
}
