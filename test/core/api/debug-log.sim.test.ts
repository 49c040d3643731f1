// Tests what the option `debug` says about messages.

import { beforeAll, expect, it } from 'vitest'
import { z } from 'zod'
import { LinkScene } from '../../sim/clients/link-scene.ts'

let newScene: () => LinkScene

beforeAll(async () => {
  newScene = await LinkScene.compile()
})

/** Two members with a direct link. `logged` has what each has logged about messages. */
async function meet({ values = false } = {}) {
  const scene = newScene()
  const join = async () => {
    const logged: unknown[][] = []
    const log = (line: string, ...value: unknown[]) => {
      const [, text] = /\] ((?:sent|received|could not send) .*)/.exec(line) ?? []
      if (text !== undefined) {
        logged.push([
          text.replace(/request \d+/, 'request N').replace(/\d+ bytes/, 'N bytes'),
          ...value,
        ])
      }
    }

    return { ...(await scene.join(await scene.connect({ debug: { values, log } }))), logged }
  }

  const [ada, bob] = [await join(), await join()]
  await scene.wait(5_000)
  return { scene, ada, bob }
}

it('shows a misspelt channel on both sides, without the contents', async () => {
  const { scene, ada, bob } = await meet()
  await scene.run(bob, () => bob.room.channel('chat').on('message', () => {}))
  await scene.run(ada, () => ada.room.channel('chta').send('secret'))
  await scene.wait(1_000)

  expect(ada.logged).toEqual([
    [`sent a message on "chta" in room 'hall' to everyone, N bytes, direct`],
  ])
  expect(bob.logged).toEqual([
    [
      `received a message on "chta" in room 'hall' from the peer ${ada.waypost.id}, N bytes, direct` +
        ' - this channel has no listener, so it waits for one',
    ],
  ])
})

it('says which field the schema has refused, and that the sending has failed', async () => {
  const { scene, ada, bob } = await meet()
  const schema = z.object({ to: z.object({ x: z.number() }) })
  await scene.run(bob, () => bob.room.channel('moves', { schema }).on('message', () => {}))

  const send = () => ada.room.channel('moves').send({ to: { x: 'a' } }, { to: bob.waypost.id })
  await expect(scene.run(ada, send)).rejects.toMatchObject({ code: 'declined' })

  expect(bob.logged.join()).toMatch(/"moves".* the schema refused it: to\.x: .*expected number/)
  expect(ada.logged.join()).toMatch(/^could not send a message on "moves"/)
})

it('shows the values of a request and its reply as they were sent, also outside a room', async () => {
  const { scene, ada, bob } = await meet({ values: true })
  await scene.run(bob, () =>
    bob.waypost.channel('last').on('message', (list) => (list as number[]).pop()),
  )
  await scene.run(ada, () => ada.waypost.channel('last').request([1, 2], { to: bob.waypost.id }))
  await scene.wait(1_000)

  expect(bob.logged).toEqual([
    [`received request N on "last" from the peer ${ada.waypost.id}, N bytes, direct`, [1, 2]],
    [`sent the reply to request N to the peer ${ada.waypost.id}, N bytes, direct`, 2],
  ])
  expect(ada.logged.map(([, value]) => value).sort()).toEqual([[1, 2], 2])
})
