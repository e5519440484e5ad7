//go:build raft_1_6

package main

import (
	"flag"
	"strconv"

	hraft "github.com/hashicorp/raft"
)

// addVersionFlags adds the flags that only some releases of hashicorp/raft support. 1.6 supports none.
func addVersionFlags(*flag.FlagSet, *hraft.Config) {}

func currentTerm(r *hraft.Raft) (uint64, error) {
	return strconv.ParseUint(r.Stats()["term"], 10, 64)
}
