package main

import (
	"sync"

	"github.com/libp2p/go-libp2p/core/control"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
)

// gate is a connection gater. It refuses connections to and from the blocked peers, and does not dial
// the undialled peers.
type gate struct {
	mu        sync.Mutex
	blocked   map[peer.ID]bool
	undialled map[peer.ID]bool // read-only
}

func newGate(neverDial []peer.ID) *gate {
	g := &gate{blocked: map[peer.ID]bool{}, undialled: map[peer.ID]bool{}}
	for _, id := range neverDial {
		g.undialled[id] = true
	}
	return g
}

func (g *gate) set(id peer.ID, blocked bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.blocked[id] = blocked
}

func (g *gate) allows(id peer.ID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.blocked[id]
}

func (g *gate) InterceptPeerDial(id peer.ID) bool {
	return g.allows(id) && !g.undialled[id]
}

func (g *gate) InterceptAddrDial(id peer.ID, _ multiaddr.Multiaddr) bool { return g.allows(id) }
func (g *gate) InterceptAccept(network.ConnMultiaddrs) bool              { return true }
func (g *gate) InterceptSecured(_ network.Direction, id peer.ID, _ network.ConnMultiaddrs) bool {
	return g.allows(id)
}
func (g *gate) InterceptUpgraded(network.Conn) (bool, control.DisconnectReason) { return true, 0 }
