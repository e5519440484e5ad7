package main

import (
	"context"
	"io"
	"reflect"
	"sync"
	"unsafe"

	clusterraft "github.com/ipfs-cluster/ipfs-cluster/consensus/raft"
	clusterstate "github.com/ipfs-cluster/ipfs-cluster/state"
	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
)

// replacingState is IPFS Cluster's state without one of its faults. IPFS Cluster adds the pins of a
// snapshot to those that it has, so it keeps a pin whose removal it has missed.
type replacingState struct {
	clusterstate.State
	store datastore.Datastore
}

func (s replacingState) Unmarshal(snapshot io.Reader) error {
	ctx := context.Background()
	results, err := s.store.Query(ctx, query.Query{KeysOnly: true})
	if err != nil {
		return err
	}
	entries, err := results.Rest()
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if err := s.store.Delete(ctx, datastore.RawKey(entry.Key)); err != nil {
			return err
		}
	}
	return s.State.Unmarshal(snapshot)
}

// replaceOnRestore makes later snapshots replace the component's pins. The names of the fields are
// those of the versions in go.mod.
func replaceOnRestore(c *clusterraft.Consensus, store datastore.Datastore) {
	opLog := reflect.ValueOf(c).Elem().FieldByName("consensus").Elem().Elem()
	fsm := opLog.FieldByName("fsm").Elem()
	mux := (*sync.Mutex)(unsafe.Pointer(fsm.FieldByName("mux").UnsafeAddr()))
	mux.Lock()
	defer mux.Unlock()
	field := fsm.FieldByName("state")
	field = reflect.NewAt(field.Type(), unsafe.Pointer(field.UnsafeAddr())).Elem()
	field.Set(reflect.ValueOf(replacingState{field.Interface().(clusterstate.State), store}))
}
