// A js-libp2p peer for the tests. ../peers.py describes its arguments and commands.
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { createInterface } from 'node:readline'
import { identify } from '@libp2p/identify'
import { noise } from '@libp2p/noise'
import { peerIdFromString } from '@libp2p/peer-id'
import { ping } from '@libp2p/ping'
import { preSharedKey } from '@libp2p/pnet'
import { tcp } from '@libp2p/tcp'
import { tls } from '@libp2p/tls'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'

const DIGEST_PROTOCOL = '/test/digest/1.0.0'
const PIECE_BYTES = 65536

const [security, secret] = process.argv.slice(2)
const psk = Buffer.from(`/key/swarm/psk/1.0.0/\n/base16/\n${secret}`)
const node = await createLibp2p({
  addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
  transports: [tcp()],
  connectionEncrypters: [{ noise, tls }[security]()],
  streamMuxers: [yamux()],
  connectionProtector: secret ? preSharedKey({ psk }) : undefined,
  services: { identify: identify(), ping: ping() }
})

async function readAll (stream) {
  const pieces = []
  for await (const piece of stream) pieces.push(piece.subarray())
  return Buffer.concat(pieces)
}

async function writeAndClose (stream, data) {
  for (let at = 0; at < data.length; at += PIECE_BYTES) {
    if (!stream.send(data.subarray(at, at + PIECE_BYTES))) await stream.onDrain()
  }
  await stream.close()
}

await node.handle(DIGEST_PROTOCOL, async stream => {
  const digest = createHash('sha256').update(await readAll(stream)).digest('hex')
  await writeAndClose(stream, Buffer.from(digest))
})

const idOf = address => peerIdFromString(address.split('/p2p/')[1])
const commands = {
  dial: address => node.dial(multiaddr(address)).then(() => 'ok'),
  ping: address => node.services.ping.ping(idOf(address)).then(() => 'ok'),
  protocols: async address => (await node.peerStore.get(idOf(address))).protocols.join(' '),
  digest: async (address, path) => {
    const data = await readFile(path)
    const stream = await node.dialProtocol(idOf(address), DIGEST_PROTOCOL)
    const [answer] = await Promise.all([readAll(stream), writeAndClose(stream, data)])
    return answer.toString()
  }
}

console.log(node.getMultiaddrs()[0].toString())
for await (const line of createInterface({ input: process.stdin })) {
  const [command, address, ...path] = line.split(' ')
  console.log(await commands[command](address, path.join(' ')).catch(error => `error: ${JSON.stringify(String(error))}`))
}
process.exit(0)
