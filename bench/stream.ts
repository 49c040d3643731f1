// Measures the throughput of a stream between two pages of one Chromium. Our streams are encrypted,
// ordered and acknowledged by the SDK. They are compared with what the platform provides: a data
// channel, or sockets to the bare object.

import type { Page } from 'playwright-core'
import type { Peer } from '../client/index.ts'
import { type Benchmark, type Goal, inTurns, QUICK, WAYPOST, within } from './benchmark.ts'
import { openBrowser } from './browser.ts'
import { startEdgeForPages } from './deployed-edge.ts'
import { bareWorker, startWorkerd } from './server.ts'
import { serveSite } from './site.ts'

type Path = 'direct' | 'relay'

const BYTES: Readonly<Record<Path, number>> = { direct: 60_000_000, relay: 40_000_000 }
const TRANSFER_MS_MAX = 60_000
/**
 * By default, a room relays 4 MiB a second for each socket. That limit is lifted, because it would
 * be all that this benchmark measures.
 */
const UNLIMITED = { ROOM_TOKENS_PER_SECOND: '1000000', ROOM_BYTES_PER_SECOND: '1073741824' }

declare global {
  /**
   * Resolves to the time between receiving the first and the last byte, in milliseconds. It is set
   * only in the receiving page.
   */
  var arrived: Promise<number>
  /** Measures that time for the messages of a socket or a data channel. */
  var timeArrival: (source: WebSocket | RTCDataChannel, bytes: number) => Promise<number>
}

async function ours(from: Page, to: Page, port: number, path: Path, room: string, bytes: number) {
  const where = [`http://127.0.0.1:${port}/edge`, room, path === 'relay', bytes] as const
  await to.evaluate(async ([edge, name, relayOnly, bytes]) => {
    const room = await sdk.createClient({ edge, relayOnly }).room(name).ready
    globalThis.arrived = new Promise((resolve) => {
      room.channel('bytes').on('stream', async ({ readable }) => {
        let [left, startedMs] = [bytes, 0]
        for await (const chunk of readable as unknown as AsyncIterable<Uint8Array>) {
          startedMs ||= performance.now()
          left -= chunk.length

          if (left <= 0) {
            resolve(performance.now() - startedMs)
          }
        }
      })
    })
  }, where)

  await from.evaluate(async ([edge, name, relayOnly, bytes]) => {
    const waypost = sdk.createClient({ edge, relayOnly })
    const settled = new Promise<void>((resolve) => {
      waypost.on('status', ({ links }) => {
        if (links.some(({ via }) => via === (relayOnly ? 'relay' : 'direct'))) {
          resolve()
        }
      })
    })

    const room = await waypost.room(name).ready
    await settled

    const to = room.peers[0] ?? (await new Promise<Peer>((resolve) => room.on('join', resolve)))
    const writer = (await room.channel('bytes').open({ to })).writable.getWriter()
    const chunk = new Uint8Array(65_536)

    for (let sent = 0; sent < bytes; sent += chunk.length) {
      await writer.write(chunk)
    }
  }, where)

  return to.evaluate(() => arrived)
}

interface BareOptions {
  readonly url: string
  readonly sends: boolean
  readonly bytes: number
}

/** Runs in both pages. Transfers the data over their WebSockets to the bare object. */
async function socketInPage({ url, sends, bytes }: BareOptions): Promise<void> {
  const BROADCAST = 0x21
  const HIGH_BYTES = 1_048_576

  const socket = new WebSocket(url)
  socket.binaryType = 'arraybuffer'
  await new Promise((resolve) => {
    socket.onopen = resolve
  })

  if (!sends) {
    globalThis.arrived = timeArrival(socket, bytes)
    return
  }

  const chunk = new Uint8Array(65_500)
  chunk[0] = BROADCAST

  for (let sent = 0; sent < bytes; sent += chunk.length) {
    socket.send(chunk)
    while (socket.bufferedAmount > HIGH_BYTES) {
      await new Promise((resolve) => setTimeout(resolve, 1))
    }
  }
}

/** Runs in both pages. They signal through the bare object, and transfer over a data channel. */
async function dataChannelInPage({ url, sends, bytes }: BareOptions): Promise<void> {
  const BROADCAST = 0x21
  const HIGH_BYTES = 1_048_576

  const pc = new RTCPeerConnection()
  const channel = pc.createDataChannel('bare', { negotiated: true, id: 0 })
  channel.binaryType = 'arraybuffer'

  const socket = new WebSocket(url)
  socket.binaryType = 'arraybuffer'
  const sendSignal = (value: unknown) => {
    socket.send(Uint8Array.of(BROADCAST, ...new TextEncoder().encode(JSON.stringify(value))))
  }

  pc.onicecandidate = ({ candidate }) => candidate && sendSignal({ candidate })
  socket.onmessage = async ({ data }: MessageEvent<ArrayBuffer>) => {
    const signal = JSON.parse(new TextDecoder().decode(new Uint8Array(data).subarray(1)))
    if (signal.candidate) {
      await pc.addIceCandidate(signal.candidate)
    }

    if (signal.sdp) {
      await pc.setRemoteDescription(signal)
    }

    if (signal.type === 'offer') {
      await pc.setLocalDescription(await pc.createAnswer())
      sendSignal(pc.localDescription)
    }
  }

  await new Promise((resolve) => {
    socket.onopen = resolve
  })

  if (!sends) {
    globalThis.arrived = timeArrival(channel, bytes)
    return
  }

  await pc.setLocalDescription(await pc.createOffer())
  sendSignal(pc.localDescription)
  await new Promise((resolve) => {
    channel.onopen = resolve
  })

  const chunk = new Uint8Array(65_500)
  channel.bufferedAmountLowThreshold = HIGH_BYTES / 4

  for (let sent = 0; sent < bytes; sent += chunk.length) {
    channel.send(chunk)
    if (channel.bufferedAmount >= HIGH_BYTES) {
      await new Promise((resolve) => {
        channel.onbufferedamountlow = resolve
      })
    }
  }
}

/** Runs in the receiving page, which can use only what has been defined there. */
function defineTimeArrival(): void {
  globalThis.timeArrival = (source, bytes) =>
    new Promise((resolve) => {
      let left = bytes
      let startedMs = 0

      source.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
        startedMs ||= performance.now()
        left -= data.byteLength

        if (left <= 0) {
          resolve(performance.now() - startedMs)
        }
      }
    })
}

async function bare(from: Page, to: Page, port: number, path: Path, room: string, bytes: number) {
  const url = `ws://127.0.0.1:${port}/${room}`
  const inPage = path === 'direct' ? dataChannelInPage : socketInPage

  await to.evaluate(defineTimeArrival)
  await to.evaluate(inPage, { url: `${url}?slot=0`, sends: false, bytes })
  await from.evaluate(inPage, { url: `${url}?slot=1`, sends: true, bytes })

  return to.evaluate(() => arrived)
}

/**
 * Runs in both pages. Uses bare sockets with one call to our cipher per message, which is the
 * minimum cost of an encrypted relay.
 */
async function encryptedInPage({ url, sends, bytes }: BareOptions): Promise<void> {
  const BROADCAST = 0x21
  const HIGH_BYTES = 1_048_576
  const TAG_BYTES = 16
  const { subtle } = crypto

  // Only the time matters here, so the key and the nonce are zeros.
  const cipher = { name: 'AES-GCM', iv: new Uint8Array(12) }
  const key = await subtle.importKey('raw', new Uint8Array(32), cipher, false, [
    'encrypt',
    'decrypt',
  ])
  const socket = new WebSocket(url)
  socket.binaryType = 'arraybuffer'
  await new Promise((resolve) => {
    socket.onopen = resolve
  })

  if (!sends) {
    let [left, startedMs] = [bytes, 0]
    globalThis.arrived = new Promise((resolve) => {
      socket.onmessage = async ({ data }: MessageEvent<ArrayBuffer>) => {
        const { byteLength } = await subtle.decrypt(cipher, key, new Uint8Array(data, 1))
        startedMs ||= performance.now()
        left -= byteLength

        if (left <= 0) {
          resolve(performance.now() - startedMs)
        }
      }
    })
    return
  }

  const chunk = new Uint8Array(65_500)
  const frame = new Uint8Array(1 + chunk.length + TAG_BYTES)
  frame[0] = BROADCAST

  for (let sent = 0; sent < bytes; sent += chunk.length) {
    frame.set(new Uint8Array(await subtle.encrypt(cipher, key, chunk)), 1)
    socket.send(frame)

    while (socket.bufferedAmount > HIGH_BYTES) {
      await new Promise((resolve) => setTimeout(resolve, 1))
    }
  }
}

async function encrypted(
  from: Page,
  to: Page,
  port: number,
  _path: Path,
  room: string,
  bytes: number,
) {
  const url = `ws://127.0.0.1:${port}/${room}`
  await to.evaluate(encryptedInPage, { url: `${url}?slot=0`, sends: false, bytes })
  await from.evaluate(encryptedInPage, { url: `${url}?slot=1`, sends: true, bytes })

  return to.evaluate(() => arrived)
}

type Transfer = typeof ours

/** Compares Waypost with the `baselines`, which use the bare object. */
function stream(
  path: Path,
  title: string,
  baselines: Record<string, Transfer>,
  goals: Goal[] = [],
): Benchmark {
  const name = `stream/${path}`
  const transfers: Record<string, Transfer> = { [WAYPOST]: ours, ...baselines }
  return {
    name,
    async run(effort) {
      await using stack = new AsyncDisposableStack()
      const site = stack.use(await serveSite(['stream']))
      const edge = stack.use(await startEdgeForPages(UNLIMITED))
      const bareServer = stack.use(await startWorkerd(await bareWorker()))
      const newPage = await openBrowser(stack)
      const bytes = effort === QUICK ? BYTES[path] / 10 : BYTES[path]
      const samples = await inTurns(Object.keys(transfers), effort.rounds, async (contestant) => {
        await using from = await newPage()
        await using to = await newPage()
        await Promise.all(
          [from, to].map((page) => page.goto(`http://127.0.0.1:${site.port}/stream/`)),
        )

        const { port } = contestant === WAYPOST ? edge : bareServer
        const transfer = transfers[contestant]!(from, to, port, path, crypto.randomUUID(), bytes)
        return (
          ((await within(TRANSFER_MS_MAX, `the transfer with ${contestant}`, transfer)) *
            10_000_000) /
          bytes
        )
      })

      return [{ name, title, unit: 'ms', samples, goals }]
    },
  }
}

export const streamRelay = stream(
  'relay',
  'Streaming 10 MB over the relay',
  {
    'bare sockets': bare,
    'cipher alone': encrypted,
  },
  [{ max: 4.5, relativeTo: 'bare sockets' }],
)
export const streamDirect = stream('direct', 'Streaming 10 MB over a direct connection', {
  'data channel': bare,
})
