package main

import (
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"
)

type benchArgs struct {
	WarmUpS  float64 `json:"warm_up_s"`
	Seconds  float64 `json:"seconds"`
	Bytes    int     `json:"bytes"`
	InFlight int     `json:"in_flight"`
}

// bench runs in_flight clients inside the leader. Each repeatedly proposes a command and waits until it
// is applied here. The figures are those of the Python peer's load_meter.py.
func bench(p *peerNode, args benchArgs) (any, error) {
	if args.InFlight < 1 || args.Bytes < 1 || args.Seconds <= 0 {
		return nil, errors.New("bench needs seconds, bytes and in_flight")
	}
	payload := make([]byte, args.Bytes)
	if _, err := rand.Read(payload); err != nil {
		return nil, err
	}
	start := time.Now().Add(seconds(args.WarmUpS))
	end := start.Add(seconds(args.Seconds))
	tallies := make([]tally, args.InFlight)
	errs := make([]error, args.InFlight)
	var clients sync.WaitGroup
	for i := range args.InFlight {
		clients.Go(func() { tallies[i], errs[i] = client(p, payload, start, end) })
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

// tally contains the results of one client.
type tally struct {
	took, late []time.Duration // latencies of the commands that finished in and after the measured time
	early      int             // commands that finished in the warm-up
}

func client(p *peerNode, payload []byte, start, end time.Time) (tally, error) {
	var t tally
	for began := time.Now(); began.Before(end); {
		if err := p.raft.Apply(payload, enqueueTimeout).Error(); err != nil {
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
