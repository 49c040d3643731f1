// Compares one topic relay object that has 5,000 sockets with a bare object that writes the same
// bytes to the same number of sockets.

import { randomBytes } from 'node:crypto'
import { nativeEd25519 } from '../protocol/core/crypto/ed25519.ts'
import type { Subtle } from '../protocol/core/crypto/subtle-crypto.ts'
import { nativeSignatures } from '../protocol/core/crypto/webcrypto.ts'
import { identityFromSeed } from '../protocol/core/identity/keys.ts'
import { FRAME, KEEP_ALIVE_PING, WIRE_VERSION } from '../protocol/core/wire/frame-registry.ts'
import {
  type MessageSigner,
  TopicSignatures,
} from '../protocol/features/topics/crypto/signatures.ts'
import { encodeFrames, type TopicFrame } from '../protocol/features/topics/frames.ts'
import { CERTIFICATE_LIFETIME_MS, TOPIC_PING_MS } from '../protocol/features/topics/limits.ts'
import { messageHeader, NONCE_BYTES } from '../protocol/features/topics/message.ts'
import { createSubprotocols, hash } from '../test/support/clients/passes.ts'
import {
  type Benchmark,
  inTurns,
  mapConcurrently,
  median,
  QUICK,
  row,
  SIDES,
  sleep,
} from './benchmark.ts'
import { cpuMilliseconds } from './process-cost.ts'
import { type Server, withServers } from './server.ts'
import { openSocket, type Socket } from './socket.ts'

const SOCKETS = { full: 5_000, quick: 500 }
const MESSAGES_PER_ROUND = 10
/** Wait before measuring, because Linux updates a thread's CPU time only when it stops running. */
const SETTLE_MS = 200
const BODY_BYTES = 100
/** Size of a message frame, including its header and signature. All other frames are smaller. */
const FRAME_BYTES = BODY_BYTES + 80

async function subscribe({ side, port }: Server, slot: number): Promise<Socket> {
  if (side === 'bare') {
    return openSocket(port, '/v1/rooms/news', { slot: `${slot}` })
  }

  const [hello, metadata] = [new Uint8Array(), new Uint8Array()]
  const join = {
    kind: 'join',
    version: WIRE_VERSION,
    peer: randomBytes(32),
    session: randomBytes(16),
    hello,
    metadata,
  } as const

  const socket = await openSocket(port, '/v1/topics/news', {
    'Sec-WebSocket-Protocol': (await createSubprotocols(join)).join(', '),
  })

  // Send keep-alive pings, because the relay would otherwise close this idle socket while the other
  // subscribers are still joining.
  setInterval(() => socket.sendText(KEEP_ALIVE_PING), TOPIC_PING_MS).unref()
  return socket
}

async function makeCertificate(): Promise<MessageSigner> {
  const subtle = crypto.subtle as unknown as Subtle
  const suite = { hash, signatures: nativeSignatures(subtle), ed25519: nativeEd25519(subtle) }
  const { id: bytes, key } = await identityFromSeed(suite, randomBytes(32))
  const signatures = new TopicSignatures(suite, {
    network: 'default',
    name: 'news',
    tag: '',
  })

  // Use an older certificate, so that the relay does not broadcast it.
  return signatures.createSigner(
    { bytes, key },
    new Uint8Array(NONCE_BYTES),
    Date.now() + CERTIFICATE_LIFETIME_MS / 2,
  )
}

/**
 * Returns a function that sends one message after another, and resolves to the server's CPU time
 * per delivery, in microseconds.
 */
async function audience(server: Server, size: number): Promise<() => Promise<number>> {
  const sockets = await mapConcurrently([...Array(size).keys()], 20, (slot) =>
    subscribe(server, slot),
  )
  const [publisher, ...others] = sockets as [Socket, ...Socket[]]
  const { certificate, sign } = await makeCertificate()
  let missing = 0
  let onAllReceived = () => {}

  for (const socket of others) {
    socket.onMessage = ({ length }) => length >= FRAME_BYTES && --missing === 0 && onAllReceived()
  }

  return async () => {
    const flags = { priority: 'normal', isReliable: true, isCompressed: false } as const
    const costs: number[] = []

    for (let i = 0; i <= MESSAGES_PER_ROUND; i++) {
      const message = await sign(
        messageHeader(certificate.id, Date.now(), flags),
        randomBytes(BODY_BYTES),
      )
      const frames: TopicFrame[] = [
        ...(i === 0 ? [{ kind: 'certificate', certificate } as const] : []),
        { kind: 'message', message },
      ]
      const before = cpuMilliseconds(server.pid)
      missing = others.length
      publisher.send(
        server.side === 'ours'
          ? encodeFrames(frames)
          : new Uint8Array(FRAME_BYTES).fill(FRAME.broadcast),
      )

      await new Promise<void>((resolve) => {
        onAllReceived = resolve
      })
      await sleep(SETTLE_MS)

      // The first message may have to wake the object.
      if (i > 0) {
        costs.push(((cpuMilliseconds(server.pid) - before) * 1_000) / size)
      }
    }

    return median(costs)
  }
}

export const topicFanOut: Benchmark = {
  name: 'topic/fan-out',
  run: (effort) =>
    withServers(async (servers) => {
      const size = effort === QUICK ? SOCKETS.quick : SOCKETS.full
      const rounds = {
        bare: await audience(servers.bare, size),
        ours: await audience(servers.ours, size),
      }
      const samples = await inTurns(SIDES, effort.rounds, (side) => rounds[side]())

      return [row('topic/fan-out', 'CPU-s/1M deliveries', samples)]
    }),
}
