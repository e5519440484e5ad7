package main

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/ipfs-cluster/ipfs-cluster/api"
)

type benchArgs struct {
	WarmUpS  float64 `json:"warm_up_s"`
	Seconds  float64 `json:"seconds"`
	Bytes    int     `json:"bytes"`
	InFlight int     `json:"in_flight"`
}

// bench runs in_flight clients inside the leader. Each repeatedly proposes a command and waits until it
// is applied here. In mode cluster, each calls LogPin instead, which also works at a follower.
// The figures are those of the Python peer's load_meter.py.
func bench(p *peerNode, args benchArgs) (any, error) {
	if args.InFlight < 1 || args.Bytes < 1 || args.Seconds <= 0 {
		return nil, errors.New("bench needs seconds, bytes and in_flight")
	}
	payload := make([]byte, args.Bytes)
	if _, err := rand.Read(payload); err != nil {
		return nil, err
	}
	write := func() error { return p.raft.Apply(payload, enqueueTimeout).Error() }
	if p.cluster != nil {
		write = p.cluster.logNewPin
	}
	start := time.Now().Add(seconds(args.WarmUpS))
	end := start.Add(seconds(args.Seconds))
	tallies := make([]tally, args.InFlight)
	errs := make([]error, args.InFlight)
	var clients sync.WaitGroup
	for i := range args.InFlight {
		clients.Go(func() { tallies[i], errs[i] = client(write, start, end) })
	}
	clients.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	var all, late []time.Duration
	var early int
	for _, t := range tallies {
		all, early, late = append(all, t.took...), early+t.early, append(late, t.late...)
	}
	measured := len(all)
	if measured == 0 {
		all = late
	}
	if len(all) == 0 {
		return nil, errors.New("nothing was committed in time")
	}
	slices.Sort(all)
	return map[string]any{
		"commits":       early + measured + len(late),
		"commits_per_s": float64(measured) / args.Seconds,
		"p50_us":        all[len(all)/2].Microseconds(),
		"p99_us":        all[len(all)*99/100].Microseconds(),
		"max_us":        slices.Max(slices.Concat(all, late)).Microseconds(),
	}, nil
}

// logNewPin commits a pin for all peers, with a random CID.
func (c *clusterComponent) logNewPin() error {
	encoded := append([]byte{1, 0x55, 0x12, 32}, make([]byte, 32)...) // version 1, raw, SHA-256
	if _, err := rand.Read(encoded[4:]); err != nil {
		return err
	}
	cid, err := api.CastCid(encoded)
	if err != nil {
		return err
	}
	pin := api.PinCid(cid)
	pin.ReplicationFactorMin, pin.ReplicationFactorMax = -1, -1
	return c.consensus.LogPin(context.Background(), pin)
}

// tally contains the results of one client.
type tally struct {
	took, late []time.Duration // latencies of the commands that finished in and after the measured time
	early      int             // commands that finished in the warm-up
}

func client(write func() error, start, end time.Time) (tally, error) {
	var t tally
	for began := time.Now(); began.Before(end); {
		if err := write(); err != nil {
			return t, err
		}
		finished := time.Now()
		if finished.Before(start) {
			t.early++
		} else if finished.After(end) {
			t.late = append(t.late, finished.Sub(began))
		} else {
			t.took = append(t.took, finished.Sub(began))
		}
		began = finished
	}
	return t, nil
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
