// Package embed replaces etcd's package of that name, to the extent that the tests of
// k8s.io/apiserver use it. It starts the program $SERVER_BINARY instead of an in-process etcd.
package embed

import (
	"bufio"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

// Config has the settings that the tests change.
type Config struct {
	Name, Dir, InitialCluster                                                string
	ListenPeerUrls, AdvertisePeerUrls, ListenClientUrls, AdvertiseClientUrls []url.URL
	ClientTLSInfo                                                            transport.TLSInfo
	WatchProgressNotifyInterval                                              time.Duration
	QuotaBackendBytes                                                        int64

	// The tests set the following fields, which have no effect.
	UnsafeNoFsync    bool
	ZapLoggerBuilder *zap.Logger
}

func NewConfig() *Config { return &Config{Name: "default"} }

func NewZapLoggerBuilder(logger *zap.Logger) *zap.Logger { return logger }

func (config *Config) InitialClusterFromName(name string) string {
	return name + "=" + config.AdvertisePeerUrls[0].String()
}

// Etcd is a running server. It also stands in for etcd's nested objects, so that both Server and
// Cluster refer to the Etcd itself.
type Etcd struct {
	Server *Etcd

	clientURLs   []string
	process      *os.Process
	ready, ended chan struct{}
	errors       chan error
	stop         sync.Once
}

func texts(urls []url.URL) (texts []string) {
	for _, address := range urls {
		texts = append(texts, address.String())
	}
	return texts
}

func StartEtcd(config *Config) (*Etcd, error) {
	command := exec.Command(os.Getenv("SERVER_BINARY"), "serve")
	for flag, value := range map[string]any{
		"name":                           config.Name,
		"data-dir":                       config.Dir,
		"initial-cluster":                config.InitialCluster,
		"listen-peer-urls":               strings.Join(texts(config.ListenPeerUrls), ","),
		"initial-advertise-peer-urls":    strings.Join(texts(config.AdvertisePeerUrls), ","),
		"listen-client-urls":             strings.Join(texts(config.ListenClientUrls), ","),
		"advertise-client-urls":          strings.Join(texts(config.AdvertiseClientUrls), ","),
		"cert-file":                      config.ClientTLSInfo.CertFile,
		"key-file":                       config.ClientTLSInfo.KeyFile,
		"trusted-ca-file":                config.ClientTLSInfo.TrustedCAFile,
		"watch-progress-notify-interval": config.WatchProgressNotifyInterval,
		"quota-backend-bytes":            config.QuotaBackendBytes,
	} {
		command.Args = append(command.Args, fmt.Sprintf("--%s=%v", flag, value))
	}
	log, err := command.StderrPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		return nil, err
	}
	// tests/upstream/test_upstream.py counts only the tests that print this line.
	fmt.Println("started the server under test")
	server := &Etcd{clientURLs: texts(config.AdvertiseClientUrls), process: command.Process}
	server.Server, server.ready, server.ended = server, make(chan struct{}), make(chan struct{})
	server.errors = make(chan error, 1)
	go func() {
		var last string
		for lines := bufio.NewScanner(log); lines.Scan(); {
			if last = lines.Text(); strings.Contains(last, "ready to serve client requests") {
				close(server.ready)
			}
		}
		if err := command.Wait(); err != nil {
			server.errors <- fmt.Errorf("%w: %s", err, last)
		}
		close(server.errors)
		close(server.ended)
	}()
	return server, nil
}

func (server *Etcd) ReadyNotify() <-chan struct{} { return server.ready }
func (server *Etcd) Err() <-chan error            { return server.errors }
func (server *Etcd) Cluster() *Etcd               { return server }
func (server *Etcd) ClientURLs() []string         { return server.clientURLs }
func (server *Etcd) Stop()                        { server.Close() }

func (server *Etcd) Close() {
	server.stop.Do(func() { _ = server.process.Signal(syscall.SIGTERM) })
	<-server.ended
}
