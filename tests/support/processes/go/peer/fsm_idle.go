package main

import (
	"errors"
	"regexp"
	"runtime/pprof"
	"strings"
	"time"
)

const fsmTimeout = 10 * time.Second

// idleFSM matches the stack of the goroutine that applies entries, while it waits for new ones.
var idleFSM = regexp.MustCompile(`\[select[^\]]*\]:\n\S+\.\(\*Raft\)\.runFSM\(`)

// afterFSM returns a command that calls do when the FSM has applied all entries up to AppliedIndex.
//
// hashicorp/raft advances AppliedIndex when it queues an entry for the FSM. It offers a follower no way
// to wait for that queue, and IPFS Cluster's FSM cannot be wrapped. So this looks at the goroutine.
func afterFSM(do command) command {
	return func(p *peerNode, line []byte) (any, error) {
		deadline := time.Now().Add(fsmTimeout)
		for {
			var stacks strings.Builder
			if err := pprof.Lookup("goroutine").WriteTo(&stacks, 2); err != nil {
				return nil, err
			}
			isRunning := strings.Contains(stacks.String(), "(*Raft).runFSM(")
			if !isRunning || idleFSM.MatchString(stacks.String()) {
				return do(p, line)
			}
			if time.Now().After(deadline) {
				return nil, errors.New("the FSM has not applied its queue in time")
			}
			time.Sleep(2 * time.Millisecond)
		}
	}
}
