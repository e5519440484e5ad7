package main

import (
	"reflect"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
)

const transferEndTimeout = 2 * time.Second

// transfer transfers leadership to a peer. If none is given, hashicorp/raft chooses the voter with the
// longest log.
func transfer(p *peerNode, to serverID) (any, error) {
	var err error
	if to.Peer == "" {
		err = p.raft.LeadershipTransfer().Error()
	} else {
		err = p.raft.LeadershipTransferToServer(to.id(), to.address()).Error()
	}
	// hashicorp/raft reports a failed transfer a moment before it accepts commands again.
	deadline := time.Now().Add(transferEndTimeout)
	for err != nil && isTransferring(p.raft) && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
	return nothing{}, err
}

// isTransferring reads a flag that hashicorp/raft does not export.
func isTransferring(r *hraft.Raft) bool {
	flag := reflect.ValueOf(r).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
	return atomic.LoadInt32((*int32)(flag.Addr().UnsafePointer())) == 1
}
