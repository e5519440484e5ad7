// Judges histories of chaos runs with porcupine.
module raft-over-libp2p/tests/system/chaos/go

go 1.27

require github.com/anishathalye/porcupine v1.3.1
