// Tests bandwidth limits and shares with the streams and messages of whole clients.

import { beforeAll, describe, expect, it } from 'vitest'
import type {
  ConnectionSettings,
  configure,
  Share,
} from '../../../client/features/connections/index.ts'
import { LinkScene } from '../../sim/clients/link-scene.ts'

type Scene = LinkScene<{ configure: typeof configure }>
type Member = Awaited<ReturnType<Scene['join']>>

let newScene: () => Scene

beforeAll(async () => {
  newScene = await LinkScene.compile('client/features/connections/index.ts')
})

function set(scene: Scene, member: Member, settings: Partial<ConnectionSettings>) {
  return scene.run(member, () => scene.product.configure(member.waypost, settings))
}

describe('a limited upload', () => {
  const UPLOAD_KBPS = 4_000
  const MEASURED_MS = 4_000

  /** Writes one endless stream for each entry, and returns the bytes that arrive for each share. */
  async function saturate(streams: readonly Share[], timerLagMs: number) {
    const scene = newScene()
    const [ada, bob] = await scene.pair()
    await set(scene, ada, { uploadKbps: UPLOAD_KBPS })
    ada.page.timerLagMs = timerLagMs

    const received = new Map<Share, number>()
    for (const [index, share] of streams.entries()) {
      await scene.run(bob, () =>
        bob.room.channel(`stream ${index}`).on('stream', async ({ readable }) => {
          for await (const { length } of readable) {
            received.set(share, (received.get(share) ?? 0) + length)
          }
        }),
      )

      const { writable } = await scene.run(ada, () =>
        ada.room.channel(`stream ${index}`).open({ to: bob.waypost.id, share }),
      )
      ada.page.after(0, async () => {
        const writer = writable.getWriter()
        for (let writes = 0; writes < 1_000; writes++) {
          await writer.write(new Uint8Array(64_000))
        }
      })
    }

    await scene.wait(3_000)
    received.clear()
    await scene.wait(MEASURED_MS)

    return received
  }

  it.each([
    { timerLagMs: 0, streams: ['bulk', 'consensus', 'telemetry'] },
    { timerLagMs: 16, streams: ['bulk', 'consensus', 'telemetry'] },
    { timerLagMs: 100, streams: ['bulk', 'consensus', 'telemetry'] },
    { timerLagMs: 16, streams: ['bulk', 'consensus', 'consensus', 'telemetry', 'telemetry'] },
  ] as const)(
    'is divided by weight among $streams.length streams when timers are $timerLagMs ms late',
    async ({ streams, timerLagMs }) => {
      const received = await saturate(streams, timerLagMs)
      const total = [...received.values()].reduce((sum, bytes) => sum + bytes, 0)
      const percentOf = (share: Share) => (100 * (received.get(share) ?? 0)) / total

      // The weights are 40, 10 and 5. A precision of -1 allows a difference of five.
      expect(percentOf('bulk')).toBeCloseTo(72.7, -1)
      expect(percentOf('consensus')).toBeCloseTo(18.2, -1)
      expect(percentOf('telemetry')).toBeCloseTo(9.1, -1)
      expect((total * 8) / MEASURED_MS / UPLOAD_KBPS).toBeCloseTo(1, 1)
    },
  )
})

describe('a download limit', () => {
  /** Returns the seconds that 500 kB of messages take, when all are sent at once. */
  async function secondsToSend(scene: Scene, from: Member, to: Member): Promise<number> {
    const beganAtMs = scene.world.nowMs
    await scene.run(from, () => {
      const send = () =>
        from.room.channel('data').send(new Uint8Array(10_000), { to: to.waypost.id })
      return Promise.all(Array.from({ length: 50 }, send))
    })

    return (scene.world.nowMs - beganAtMs) / 1_000
  }

  async function limitedPair() {
    const scene = newScene()
    const [ada, bob] = await scene.pair()
    await scene.run(bob, () => bob.room.channel('data').on('message', () => {}))
    await set(scene, bob, { downloadKbps: 1_000 })

    return { scene, ada, bob }
  }

  it('covers a burst of messages after a long silence, until it is lifted', async () => {
    const { scene, ada, bob } = await limitedPair()
    await scene.wait(60_000)

    // The messages are worth four seconds, of which the first is a burst.
    expect(await secondsToSend(scene, ada, bob)).toBeCloseTo(3, 0)

    await set(scene, bob, { downloadKbps: Number.POSITIVE_INFINITY })
    await scene.wait(2_000)
    expect(await secondsToSend(scene, ada, bob)).toBeLessThan(0.5)
  })

  it('covers the first messages of a peer that joins later', async () => {
    const { scene, bob } = await limitedPair()
    const eve = await scene.join(await scene.connect())
    await scene.wait(10_000)

    expect(await secondsToSend(scene, eve, bob)).toBeCloseTo(3, 0)
  })
})

describe.each([
  { path: 'direct', relayOnly: false },
  { path: 'relay', relayOnly: true },
])('a download limit, against default senders on the $path path,', ({ path, relayOnly }) => {
  async function startScene(senderCount: number, downloadKbps: number) {
    const scene = newScene()
    const receiver = await scene.join(await scene.connect({ relayOnly }))
    await set(scene, receiver, { downloadKbps })

    const senders: Member[] = []
    while (senders.length < senderCount) {
      senders.push(await scene.join(await scene.connect({ relayOnly, features: [] })))
    }

    const receivedBytes = new Map<string, number>()
    const count = (from: string, { length }: Uint8Array) =>
      void receivedBytes.set(from, (receivedBytes.get(from) ?? 0) + length)

    await scene.run(receiver, () => {
      const channel = receiver.room.channel<Uint8Array>('data')
      channel.on('message', (bytes, { from }) => count(from.id, bytes))
      channel.on('file', async (offer, { from }) => {
        for await (const bytes of offer.stream()) {
          count(from.id, bytes)
        }
      })
    })
    await scene.wait(5_000)

    const to = receiver.waypost.id
    const sendFile = ({ room }: Member, bytes: number) =>
      room.channel('data').sendFile(new File([new Uint8Array(bytes)], 'zeros'), { to })
    const sendMessages = ({ room }: Member, bytes: number) => {
      const send = () =>
        room.channel('data').send(new Uint8Array(20_000), { to, timeoutMs: 600_000 })
      return Promise.all(Array.from({ length: bytes / 20_000 }, send))
    }

    /** Starts a transfer of two minutes' worth from every sender, and collects their failures. */
    const failures: unknown[] = []
    const saturate = (send: (sender: Member, bytes: number) => Promise<unknown>) => {
      for (const sender of senders) {
        const bytes = Math.ceil((downloadKbps * 120) / 8 / 20) * 20_000
        sender.page.after(0, () => send(sender, bytes).catch((error) => failures.push(error)))
      }
    }

    return { scene, to, senders, receivedBytes, failures, saturate, sendFile, sendMessages }
  }

  it.each([
    { kind: 'sendFile', senderCount: 1, kbps: 2_000 },
    { kind: 'sendMessages', senderCount: 1, kbps: 2_000 },
    { kind: 'sendFile', senderCount: 3, kbps: 1_000 },
    { kind: 'sendFile', senderCount: 3, kbps: 100 },
    { kind: 'sendMessages', senderCount: 2, kbps: 64 },
  ] as const)(
    'divides $kbps kbit/s among $senderCount who call $kind',
    async ({ kind, senderCount, kbps }) => {
      const measuredMs = kbps > 100 ? 20_000 : 120_000
      const { scene, receivedBytes, failures, saturate, ...transfers } = await startScene(
        senderCount,
        kbps,
      )

      saturate(transfers[kind])
      await scene.wait(measuredMs / 4)
      receivedBytes.clear()
      await scene.wait(measuredMs)

      const shares = [...receivedBytes.values()].map(
        (bytes) => (8 * bytes) / measuredMs / (kbps / senderCount),
      )
      expect(failures).toEqual([])
      expect(shares).toHaveLength(senderCount)
      expect(Math.min(...shares)).toBeGreaterThan(0.8)
      expect(Math.max(...shares)).toBeLessThan(1.2)
    },
  )

  it('counts the file and the messages of one sender together', async () => {
    const { scene, receivedBytes, saturate, sendFile, sendMessages } = await startScene(1, 1_000)
    saturate(sendFile)
    saturate(sendMessages)
    await scene.wait(10_000)
    receivedBytes.clear()

    await scene.wait(20_000)

    expect([...receivedBytes.values()][0]).toBeLessThan(1.2 * 20 * 125_000)
  })

  it('keeps a throttled link on its path', async () => {
    const { scene, senders, saturate, sendFile } = await startScene(1, 50)
    const [sender] = senders as [Member]
    saturate(sendFile)

    const paths = new Set<unknown>()
    for (let second = 0; second < 60; second++) {
      await scene.wait(1_000)
      paths.add((await scene.linksOf(sender))[0]?.via)
    }

    expect([...paths]).toEqual([path])
  })

  it.each(['sendFile', 'sendMessages'] as const)(
    'lets a critical message overtake %s',
    async (kind) => {
      const { scene, to, senders, saturate, ...transfers } = await startScene(1, 100)
      const [sender] = senders as [Member]
      saturate(transfers[kind])
      await scene.wait(3_000)

      const beganAtMs = scene.world.nowMs
      await scene.run(sender, () =>
        sender.room.channel('data').send(Uint8Array.of(1), { to, priority: 'critical' }),
      )

      expect(scene.world.nowMs - beganAtMs).toBeLessThan(200)
    },
  )
})
