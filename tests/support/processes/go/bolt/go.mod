// Opens a raft.db with both generations of BoltDB, for the tests of the take-over.
module raft-over-libp2p/tests/support/processes/go/bolt

go 1.27

require (
	github.com/boltdb/bolt v1.3.1
	go.etcd.io/bbolt v1.5.1
)

require golang.org/x/sys v0.45.0 // indirect
