// Tests which error a sender gets when the copies of one message fail in different ways. `declined`
// promises that the message was not delivered, so it must not hide a copy that may have been.

import { expect, it } from 'vitest'
import { z } from 'zod'
import type { SendOptions, To, WaypostError } from '../../../client/index.ts'
import { SECOND, startTeam } from '../../sim/clients/team.ts'

/** The room's log does not hold a message of this size, so only its copies can deliver it. */
const LONG_TEXT = 'x'.repeat(70_000)

/** Puts Ada in a room with two of Bob's devices. His laptop refuses any text. */
async function startRoom() {
  const team = await startTeam()
  const join = async (userId: string, deviceName?: string) => {
    const tab = await team.device(userId, deviceName).open({ features: [], identity: undefined })
    return { tab, room: await tab.run((waypost) => waypost.room('lobby').ready) }
  }

  const ada = await join('ada')
  const laptop = await join('bob', 'laptop')
  const phone = await join('bob', 'phone')

  const refuseText = ({ tab, room }: typeof ada) =>
    tab.run(() => room.channel('chat', { schema: z.number() }).on('message', () => {}))

  await refuseText(laptop)
  await team.advance(SECOND)

  /** Resolves with the error of the send. */
  function failToSend(options: SendOptions & { to?: To | To[] }) {
    const send = () => ada.room.channel('chat').send(LONG_TEXT, options as SendOptions)
    return ada.tab.run(() => send().catch((error) => error)) as Promise<WaypostError>
  }

  return { team, laptop, phone, refuseText, failToSend }
}

it('reports the timeout of one tab, although another tab of the user has refused', async () => {
  const { phone, failToSend } = await startRoom()
  phone.tab.device.suspend()

  const error = await failToSend({ to: { userId: 'bob' }, timeoutMs: 5 * SECOND })

  expect(error.code).toBe('timeout')
})

it('reports the timeout of one recipient in a list, although an earlier one has refused', async () => {
  const { laptop, phone, failToSend } = await startRoom()
  phone.tab.device.suspend()

  const to = [laptop.room.self.id, phone.room.self.id]
  const { code, failures } = await failToSend({ to, timeoutMs: 5 * SECOND })

  expect(code).toBe('timeout')
  expect(failures?.map(({ error }) => error.code)).toEqual(['declined', 'timeout'])
})

it('does not report a message to everyone as declined if a member that left has it', async () => {
  const { phone, failToSend } = await startRoom()
  const received: unknown[] = []

  // The phone leaves before it has acknowledged the message.
  await phone.tab.run(() =>
    phone.room.channel('chat').on('message', (text) => {
      received.push(text)
      void phone.tab.waypost.close()
    }),
  )

  const error = await failToSend({})

  expect(received).toHaveLength(1)
  expect(error.code).not.toBe('declined')
})

it('reports `declined` if every copy was refused', async () => {
  const { laptop, phone, refuseText, failToSend } = await startRoom()
  await refuseText(phone)

  const list = [laptop.room.self.id, phone.room.self.id]
  for (const options of [{}, { to: { userId: 'bob' } }, { to: list }]) {
    expect(await failToSend(options)).toMatchObject({ code: 'declined' })
  }
})
