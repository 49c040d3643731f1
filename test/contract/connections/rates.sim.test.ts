// Tests that bandwidth limits delay messages, and neither lose nor reorder them.

import { beforeAll, describe, expect, it } from 'vitest'
import type * as Connections from '../../../client/connections.ts'
import { LinkScene } from '../../sim/clients/link-scene.ts'
import { numbers } from '../members.ts'

let newScene: () => LinkScene<typeof Connections>

beforeAll(async () => {
  newScene = await LinkScene.compile('client/connections.ts')
})

describe.each(['direct', 'relay'])('on the %s path', (path) => {
  // Two receivers get 500 kB each, which is worth four seconds. The first second is a burst.
  it.each([
    { limit: 'uploadKbps', setBy: 'sender', seconds: 7 },
    { limit: 'peerUploadKbps', setBy: 'sender', seconds: 3 },
    { limit: 'downloadKbps', setBy: 'receivers', seconds: 3 },
    { limit: 'peerDownloadKbps', setBy: 'receivers', seconds: 3 },
  ])('$limit delivers everything in order, at its rate', async ({ limit, setBy, seconds }) => {
    const scene = newScene()
    const join = async () => {
      const member = await scene.join(await scene.connect({ relayOnly: path === 'relay' }))
      const data = await scene.run(member, () => member.room.channel<Uint8Array>('data'))
      const received: unknown[] = []
      await scene.run(member, () => data.on('message', (bytes) => void received.push(bytes[0])))
      await scene.run(member, () => scene.product.enableConnections(member.waypost))

      return { ...member, data, received }
    }

    const sender = await join()
    const receivers = [await join(), await join()]
    await scene.wait(5_000)

    for (const member of setBy === 'sender' ? [sender] : receivers) {
      await scene.run(member, () => scene.product.configure(member.waypost, { [limit]: 1_000 }))
    }

    await scene.wait(5_000)
    const beganAtMs = scene.world.nowMs
    await scene.run(sender, () => {
      const sends = receivers.flatMap(({ waypost: { id: to } }) =>
        numbers(50).map((number) => sender.data.send(new Uint8Array(10_000).fill(number), { to })),
      )
      return Promise.all(sends)
    })
    expect((scene.world.nowMs - beganAtMs) / 1_000).toBeCloseTo(seconds, 0)

    await scene.wait(1_000)
    expect(receivers.map(({ received }) => received)).toEqual([numbers(50), numbers(50)])
  })
})
