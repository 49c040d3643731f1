// Measures how long a joining peer waits for its first response, and for a direct connection. Two pages run in one Chromium, and one of
// them is already in the room. Our side uses the SDK. The baseline uses only a WebSocket to the bare object and an RTCPeerConnection, which
// is the minimum needed for the same result.

import type { Page } from 'playwright-core'
import { TestBrowser } from '../test/support/browser.ts'
import { type Benchmark, inTurns, row, type Side } from './benchmark.ts'
import { type Server, withServers } from './server.ts'

interface Times {
  readonly firstByteMs: number
  readonly openChannelMs: number
}

const VISITORS_PER_ROUND = 3

async function ours(host: Page, guest: Page, server: Server, room: string): Promise<Times> {
  const url = `http://127.0.0.1:${server.port}`
  const where = [url, room] as const
  await host.evaluate(async ([url, room]) => void (await (await sdk.connect(url)).join(room)), where)
  return guest.evaluate(async ([url, name]) => {
    const startedAtMs = performance.now()
    const waypost = await sdk.connect(url)
    const direct = new Promise<number>((resolve) => {
      waypost.on('status', ({ links }) => {
        if (links.some(({ via }) => via === 'direct')) resolve(performance.now() - startedAtMs)
      })
    })
    const room = await waypost.join(name)
    if (room.peers.length === 0) throw new Error('the host is not in the room')
    await room.channel('chat').send('hello')
    const firstByteMs = performance.now() - startedAtMs
    return { firstByteMs, openChannelMs: await direct }
  }, where)
}

/** Runs in both pages. The guest sends the WebRTC offer and records the times, and the host answers the offer. */
async function bareInPage([url, offers]: readonly [string, boolean]): Promise<Times | undefined> {
  const BROADCAST = 0x21
  const startedAtMs = performance.now()
  const socket = new WebSocket(url)
  socket.binaryType = 'arraybuffer'
  const sendSignal = (value: unknown) => {
    const text = new TextEncoder().encode(JSON.stringify(value))
    const frame = new Uint8Array(1 + text.length)
    frame[0] = BROADCAST
    frame.set(text, 1)
    socket.send(frame)
  }
  const pc = new RTCPeerConnection()
  const channel = pc.createDataChannel('bare', { negotiated: true, id: 0 })
  pc.onicecandidate = ({ candidate }) => candidate && sendSignal({ candidate })
  const answered = new Promise<number>((resolve) => {
    socket.onmessage = async ({ data }: MessageEvent<ArrayBuffer>) => {
      const signal = JSON.parse(new TextDecoder().decode(new Uint8Array(data).subarray(1)))
      if (signal.hello) sendSignal({ welcome: true })
      if (signal.welcome) resolve(performance.now() - startedAtMs)
      if (signal.candidate) await pc.addIceCandidate(signal.candidate)
      if (signal.sdp) await pc.setRemoteDescription(signal)
      if (signal.type === 'offer') {
        await pc.setLocalDescription(await pc.createAnswer())
        sendSignal(pc.localDescription)
      }
    }
  })
  const opened = new Promise<number>((resolve) => {
    channel.onopen = () => resolve(performance.now() - startedAtMs)
  })
  await new Promise((resolve) => {
    socket.onopen = resolve
  })
  if (!offers) return undefined
  sendSignal({ hello: true })
  await pc.setLocalDescription(await pc.createOffer())
  sendSignal(pc.localDescription)
  return { firstByteMs: await answered, openChannelMs: await opened }
}

async function bare(host: Page, guest: Page, server: Server, room: string): Promise<Times> {
  const url = `ws://127.0.0.1:${server.port}/${room}`
  await host.evaluate(bareInPage, [`${url}?slot=0`, false] as const)
  return (await guest.evaluate(bareInPage, [`${url}?slot=1`, true] as const)) as Times
}

export const browserTimes: Benchmark = {
  name: 'browser',
  run: ({ rounds }) =>
    withServers(async (servers) => {
      const browser = await TestBrowser.launch()
      try {
        const meet = { ours, bare }
        const results = await inTurns(rounds * VISITORS_PER_ROUND, async (side, index) => {
          const [host, guest] = await Promise.all([browser.page(), browser.page()])
          const times = await meet[side](host, guest, servers[side], `browser-${index}`)
          await Promise.all([host.context().close(), guest.context().close()])
          return times
        })
        const samples = (pick: (times: Times) => number): Record<Side, number[]> => ({
          ours: results.ours.map(pick),
          bare: results.bare.map(pick),
        })
        return [
          row(
            'browser/first-byte',
            'ms',
            samples((times) => times.firstByteMs),
          ),
          row(
            'browser/open-channel',
            'ms',
            samples((times) => times.openChannelMs),
          ),
        ]
      } finally {
        await browser.close()
      }
    }),
}
