//go:build linux

// Slowdisk runs a command, and delays each of its calls of fsync and fdatasync:
//
//	slowdisk COMMAND [ARGUMENT...]
//
// Each line of its input sets the delay in milliseconds, also for the calls that are waiting. It
// uses seccomp's user notifications, because Go programs bypass a preloaded library. Needs root,
// and Linux 5.19 or later.
package main

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The kernel's struct seccomp_notif.
type notification struct {
	id uint64
	_  [72]byte
}

// The kernel's struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// A delay, and a channel that is closed when another one replaces it.
type setting struct {
	delay    time.Duration
	replaced chan struct{}
}

var current atomic.Pointer[setting]

// installFilter intercepts the syncs of the calling thread and its future children. It returns the
// file descriptor that receives the notifications.
func installFilter() uintptr {
	const jumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		// The number of the system call is at offset 0.
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// Without the second flag, each signal would restart the call, and with it the delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER |
		unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags,
		uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		log.Fatal("seccomp: ", errno)
	}
	return listener
}

func ioctl(listener, request uintptr, argument unsafe.Pointer) bool {
	for {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, request, uintptr(argument))
		switch errno {
		case 0:
			return true
		case unix.ENOENT:
			// The calling thread was interrupted or killed.
			return false
		case unix.EINTR:
		default:
			log.Fatal("ioctl: ", errno)
		}
	}
}

func supervise(listener uintptr) {
	for {
		var call notification
		if !ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) {
			continue
		}
		go func() {
			waitForDelay(time.Now())
			reply := response{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&reply))
		}()
	}
}

func waitForDelay(began time.Time) {
	for {
		setting := current.Load()
		select {
		case <-time.After(setting.delay - time.Since(began)):
			return
		case <-setting.replaced:
		}
	}
}

func readSettings() {
	for {
		var delayMs time.Duration
		if _, err := fmt.Scan(&delayMs); err != nil {
			return
		}
		close(current.Swap(&setting{delayMs * time.Millisecond, make(chan struct{})}).replaced)
	}
}

func main() {
	current.Store(&setting{0, make(chan struct{})})
	// The command must be forked from the thread that has the filter.
	runtime.LockOSThread()
	go supervise(installFilter())
	go readSettings()
	command := exec.Command(os.Args[1], os.Args[2:]...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	if err := command.Run(); err != nil {
		log.Fatal(err)
	}
}
