// A go-libp2p peer for the tests. ../peers.py describes its arguments and commands.
package main

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/libp2p/go-libp2p/p2p/security/noise"
	tls "github.com/libp2p/go-libp2p/p2p/security/tls"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
)

const digestProtocol = "/test/digest/1.0.0"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func serveDigest(stream network.Stream) {
	defer stream.Close()
	fmt.Fprintf(stream, "%x", sha256.Sum256(must(io.ReadAll(stream))))
}

// answer runs one command. A failed step panics, and the panic becomes the answer.
func answer(own host.Host, words []string) (text string) {
	defer func() {
		if failure := recover(); failure != nil {
			text = fmt.Sprintf("error: %q", fmt.Sprint(failure))
		}
	}()
	ctx, other := context.Background(), must(peer.AddrInfoFromString(words[1]))
	switch words[0] {
	case "dial":
		return must("ok", own.Connect(ctx, *other))
	case "ping":
		return must("ok", (<-ping.Ping(ctx, own, other.ID)).Error)
	case "protocols":
		return strings.Join(protocol.ConvertToStrings(must(own.Peerstore().GetProtocols(other.ID))), " ")
	case "digest":
		stream := must(own.NewStream(ctx, other.ID, digestProtocol))
		defer stream.Close()
		must(stream.Write(must(os.ReadFile(words[2]))))
		must(0, stream.CloseWrite())
		return string(must(io.ReadAll(stream)))
	}
	panic("unknown command")
}

func main() {
	security := map[string]libp2p.Option{
		"noise": libp2p.Security(noise.ID, noise.New),
		"tls":   libp2p.Security(tls.ID, tls.New),
	}[os.Args[1]]
	options := []libp2p.Option{
		security, libp2p.Transport(tcp.NewTCPTransport), libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"),
	}
	if secret := os.Args[2]; secret != "" {
		options = append(options, libp2p.PrivateNetwork(must(hex.DecodeString(secret))))
	}
	own := must(libp2p.New(options...))
	own.SetStreamHandler(digestProtocol, serveDigest)
	fmt.Printf("%s/p2p/%s\n", own.Addrs()[0], own.ID())
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(answer(own, strings.SplitN(lines.Text(), " ", 3)))
	}
}
