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
