// Tests when a large transfer uses several connections, and what happens when they fail.

import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import type { configure } from '../../../../client/features/connections/index.ts'
import { EXTRA_IDLE_MS } from '../../../../protocol/core/streams/limits.ts'
import { EXTRA_CONNECTIONS_MAX } from '../../../../protocol/core/webrtc/negotiation/limits.ts'
import { LinkScene } from '../link-scene.ts'
import { createdPeerConnections, openPeerConnections } from '../platform/webrtc.ts'

type Scene = LinkScene<{ configure: typeof configure }>
type Member = Awaited<ReturnType<Scene['join']>>

const MB = 1_000_000
/** What one connection achieves at 60 ms with 0.5% packet loss. */
const LOSSY_BYTES_PER_SECOND = 350_000
const CLOSED_AFTER_MS = EXTRA_IDLE_MS + 500

let newScene: () => Scene
let scene: Scene

beforeAll(async () => {
  newScene = await LinkScene.compile('client/features/connections/index.ts')
})
beforeEach(() => {
  scene = newScene()
})
afterEach(() => expect(scene.problems).toEqual([]))

/**
 * Gives the member's direct connections a round trip of 60 ms, and a rate that packet loss sets.
 */
function makeDistant({ page }: Member): void {
  page.latencyMs = () => 60
  page.connectionBytesPerSecond = LOSSY_BYTES_PER_SECOND
}

async function distantPair(): Promise<[Member, Member]> {
  const pair = await scene.pair()
  pair.forEach(makeDistant)
  return pair
}

const connectionsOf = ({ page }: Member) => openPeerConnections(page).length

/** No two fragments of it are alike, so a repeat, a gap or a swap changes what arrives. */
const CONTENTS = new Uint8Array(Uint32Array.from({ length: 5 * MB }, (_, index) => index).buffer)

/** Starts a transfer. `finish` checks every byte, and resolves to the time that it took. */
async function send(from: Member, to: Member, size: number) {
  const bytes = CONTENTS.subarray(0, size)

  // A real Blob would be read outside virtual time.
  const slice = (start: number, end: number) => ({
    arrayBuffer: async () => bytes.slice(start, end).buffer,
  })
  const file = Object.defineProperties(new Blob([]), {
    size: { value: size },
    slice: { value: slice },
  })

  const startedAtMs = scene.world.nowMs
  const chunks: Uint8Array[] = []
  let receivedBytes = 0
  let sending: Promise<number> | undefined

  const write = (chunk: Uint8Array) => {
    chunks.push(chunk)
    receivedBytes += chunk.length
  }

  const stopListening = await scene.run(to, () =>
    to.room
      .channel('files')
      .on('file', (offer) => offer.stream().pipeTo(new WritableStream({ write }))),
  )
  await scene.run(from, () => {
    const sent = from.room.channel('files').sendFile(file, { to: to.waypost.id })
    sending = sent.then(() => scene.world.nowMs - startedAtMs)
    sending.catch(() => {}) // `finish` reports it.
  })

  return {
    untilHalfway: () => scene.until(() => receivedBytes >= size / 2),
    async finish(): Promise<number> {
      const elapsedMs = await scene.run(from, () => sending as Promise<number>)
      await scene.run(to, stopListening)

      expect(Buffer.concat(chunks).equals(bytes)).toBe(true)
      return elapsedMs
    },
  }
}

async function transfer(from: Member, to: Member, size: number): Promise<number> {
  const { finish } = await send(from, to, size)
  return finish()
}

async function chatRoundTripMs(from: Member, to: Member): Promise<number> {
  await scene.run(to, () => to.room.channel('chat').on('message', () => {}))

  const sentAtMs = scene.world.nowMs
  await scene.run(from, () => from.room.channel('chat').send('hi', { to: to.waypost.id }))
  return scene.world.nowMs - sentAtMs
}

describe('extra connections', () => {
  it('triple the rate on a lossy path, and are closed afterwards', async () => {
    const [ada, bob] = await distantPair()
    const { untilHalfway, finish } = await send(ada, bob, 10 * MB)

    await untilHalfway()
    expect([ada, bob].map(connectionsOf)).toEqual([4, 4])
    expect(await chatRoundTripMs(ada, bob)).toBeLessThan(250)
    expect(await finish()).toBeLessThan((1_000 * 10 * MB) / LOSSY_BYTES_PER_SECOND / 3)

    await scene.wait(CLOSED_AFTER_MS)
    expect([ada, bob].map(connectionsOf)).toEqual([1, 1])
    expect(createdPeerConnections(ada.page)).toBe(4)
  })

  it('fill a fast and long path, beyond the window with which they begin', async () => {
    const [ada, bob] = await scene.pair()
    for (const { page } of [ada, bob]) {
      page.latencyMs = () => 200
    }

    // Four windows of 128 KiB would need 7.6 s for this.
    expect(await transfer(ada, bob, 20 * MB)).toBeLessThan(6_000)
  })

  it('are tried on a short path once it has turned out to be slow', async () => {
    const [ada, bob] = await scene.pair()
    ada.page.connectionBytesPerSecond = MB

    expect(await transfer(ada, bob, 10 * MB)).toBeLessThan(4_000)
  })

  it('are not opened for a small file, or on a short and fast path', async () => {
    const [ada, bob] = await scene.pair()
    ada.page.directUplink.bytesPerSecond = 5 * MB
    await transfer(ada, bob, 10 * MB)

    ;[ada, bob].forEach(makeDistant)
    await scene.wait(2_000)
    await transfer(ada, bob, MB / 2)

    expect(createdPeerConnections(ada.page)).toBe(1)
  })

  it('are given up if the uplink is the limit, and never fill its queue', async () => {
    const [ada, bob] = await distantPair()
    ada.page.connectionBytesPerSecond = Number.POSITIVE_INFINITY
    ada.page.directUplink.bytesPerSecond = 1.25 * MB
    const { untilHalfway, finish } = await send(ada, bob, 20 * MB)

    await scene.wait(2_000)
    expect(connectionsOf(ada)).toBe(4)
    expect(await chatRoundTripMs(ada, bob)).toBeLessThan(250)

    await untilHalfway()
    await scene.wait(2_000)
    expect(connectionsOf(ada)).toBe(1)
    expect(await finish()).toBeLessThan(17_000)

    await transfer(ada, bob, 2 * MB)
    expect(createdPeerConnections(ada.page)).toBe(4)
  })

  it('are shared when both peers send at once', async () => {
    const [ada, bob] = await distantPair()
    const [there, back] = [await send(ada, bob, 4 * MB), await send(bob, ada, 4 * MB)]

    await there.untilHalfway()
    expect([ada, bob].map(connectionsOf)).toEqual([4, 4])
    expect(Math.max(await there.finish(), await back.finish())).toBeLessThan(6_500)
  })

  it('leave nothing open after 100 large files', async () => {
    const [ada, bob] = await scene.pair()
    for (const { page } of [ada, bob]) {
      page.latencyMs = () => 60
    }

    for (let count = 1; count <= 100; count++) {
      await transfer(ada, bob, 1.1 * MB)
      expect(connectionsOf(ada)).toBeLessThanOrEqual(4)
      await scene.wait(count % 4 === 0 ? CLOSED_AFTER_MS : 0)
    }

    expect([ada, bob].map(connectionsOf)).toEqual([1, 1])
    expect(createdPeerConnections(ada.page)).toBeGreaterThan(4)
  })

  it('are limited in number when a file goes to many peers', async () => {
    const members: Member[] = []
    while (members.length < 7) {
      members.push(await scene.join(await scene.connect()))
    }

    await scene.wait(5_000)
    members.forEach(makeDistant)

    const [ada, ...others] = members as [Member, ...Member[]]
    const transfers: Awaited<ReturnType<typeof send>>[] = []
    for (const other of others) {
      transfers.push(await send(ada, other, 2 * MB))
    }

    await scene.wait(1_000)
    expect(connectionsOf(ada)).toBe(others.length + EXTRA_CONNECTIONS_MAX)

    for (const { finish } of transfers) {
      await finish()
    }
  })

  it('get no TURN server', async () => {
    const iceServers = [{ urls: 'turn:turn.test:3478', username: 'ada', credential: 'secret' }]
    const ada = await scene.join(await scene.connect({ iceServers }))
    const bob = await scene.join(await scene.connect({ iceServers }))
    await scene.wait(5_000)
    ;[ada, bob].forEach(makeDistant)

    await transfer(ada, bob, 2 * MB)

    const withoutTurn = [{ urls: 'stun:turn.test:3478' }]
    for (const { page } of [ada, bob]) {
      expect(openPeerConnections(page).map((each) => each.iceServers)).toEqual([
        iceServers,
        ...Array(3).fill(withoutTurn),
      ])
    }
  })

  it('keep to the limit on the upload', async () => {
    const [ada, bob] = await distantPair()
    await scene.run(ada, () => scene.product.configure(ada.waypost, { uploadKbps: 4_000 }))

    // The limit allows a burst of up to a second.
    expect(await transfer(ada, bob, 4 * MB)).toBeGreaterThan(7_000)
  })

  it('end with the main connection', async () => {
    const [ada, bob] = await distantPair()
    const { untilHalfway } = await send(ada, bob, 4 * MB)
    await untilHalfway()

    await scene.run(ada, () => ada.waypost.close())
    expect(connectionsOf(ada)).toBe(0)
  })
})

describe('a transfer over several connections', () => {
  const CONNECTIONS = [
    ['the main connection', 0],
    ['an extra connection', 2],
  ] as const

  async function halfway() {
    const [ada, bob] = await distantPair()
    const { untilHalfway, finish } = await send(ada, bob, 5 * MB)
    await untilHalfway()

    async function finishAndClose(): Promise<number> {
      const elapsedMs = await finish()
      await scene.wait(30_000)

      expect([ada, bob].map(connectionsOf)).toEqual([1, 1])
      return elapsedMs
    }

    return { ada, bob, finishAndClose }
  }

  it.each(CONNECTIONS)('goes on if the receiver closes %s', async (_, index) => {
    const { bob, finishAndClose } = await halfway()
    await scene.run(bob, () => openPeerConnections(bob.page)[index]?.close())

    expect(await finishAndClose()).toBeLessThan(8_000)
  })

  it.each(CONNECTIONS)('goes on if %s dies without a word', async (_, index) => {
    const { ada, finishAndClose } = await halfway()
    openPeerConnections(ada.page)[index]?.cutForGood()

    // The link waits for a silent main connection before it takes the relay.
    expect(await finishAndClose()).toBeLessThan(index === 0 ? 18_000 : 8_000)
  })

  it('goes on if all extra connections die at once', async () => {
    const { ada, finishAndClose } = await halfway()
    for (const extra of openPeerConnections(ada.page).slice(1)) {
      extra.cutForGood()
    }

    expect(await finishAndClose()).toBeLessThan(15_000)
  })

  it.each([500, 3_000, 7_000, 40_000])('resumes after an outage of %i ms', async (outageMs) => {
    const { bob, finishAndClose } = await halfway()
    scene.faults.inject('offline', bob.page, outageMs)

    expect(await finishAndClose()).toBeLessThan(outageMs + 20_000)
  })
})
