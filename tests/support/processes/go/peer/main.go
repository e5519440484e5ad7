// Command peer is a go-libp2p-raft server for the interoperability tests.
//
// It reads commands as JSON lines from standard input, and writes answers as JSON lines to standard
// output, in any order (see console.go). It exits at the end of standard input, so it never outlives the
// test that started it. It writes logs to standard error.
package main

import (
	"fmt"
	"os"

	logging "github.com/ipfs/go-log/v2"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "peer:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	options, err := parseOptions(args)
	if err != nil {
		return err
	}
	level, err := logging.LevelFromString(options.logLevel)
	if err != nil {
		return err
	}
	logging.SetupLogging(logging.Config{Format: logging.PlaintextOutput, Stderr: true, Level: level})
	peer, err := startPeer(options)
	if err != nil {
		return err
	}
	console := newConsole(peer, os.Stdin, os.Stdout)
	console.send(readyEvent(peer))
	return console.serve()
}

func readyEvent(p *peerNode) map[string]any {
	return map[string]any{"event": "ready", "id": p.host.ID().String(), "addrs": p.addresses()}
}
