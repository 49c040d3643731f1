// Tests mail to recipients that have several devices or are absent for long, and mail from a device
// whose clock is wrong, with whole clients in virtual time.

import { beforeEach, describe, expect, it } from 'vitest'
import { z } from 'zod'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { DAY, HOUR, MINUTE, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { numbers } from '../members.ts'

const to = { userId: 'bob' }

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

describe("mail that one of Bob's two devices refuses", () => {
  async function openRefusing(deviceName: string): Promise<void> {
    const tab = await team.device('bob', deviceName).open()
    await tab.run((waypost) =>
      waypost.channel('mail', { schema: z.number() }).on('message', () => {}),
    )
    await team.advance(5 * SECOND)
  }

  /** The laptop refuses the mail while the phone is closed. Returns a function for the receipts. */
  async function send() {
    await (await openCorrespondent(team.device('bob', 'phone'))).tab.close()
    await openRefusing('laptop')
    const ada = await openCorrespondent(team.device('ada'))
    await ada.send('text', { to, ttlMs: HOUR })
    await team.advance(MINUTE)

    return () => ada.receipts.map(({ state }) => state)
  }

  it('does not fail if the other one handles it', async () => {
    const states = await send()
    await openCorrespondent(team.device('bob', 'phone'))
    await team.advance(2 * HOUR)

    expect(states().at(-1)).toBe('handled')
    expect(states()).not.toContain('failed')
  })

  it('fails once the other one has refused it too', async () => {
    const states = await send()
    expect(states()).not.toContain('failed')

    await openRefusing('phone')
    await team.until(() => states().includes('failed'))
  })

  it('expires if the other one never answers', async () => {
    const states = await send()
    await team.advance(2 * HOUR)

    expect(states()).toEqual(['expired'])
  })
})

it('keeps its order at each device while the sender reloads', async () => {
  const laptop = await openCorrespondent(team.device('bob'))
  await (await openCorrespondent(team.device('bob', 'phone'))).tab.close()

  let ada = await team.device('ada').open()
  for (const number of numbers(6)) {
    await ada.run((waypost) => waypost.channel('mail').send(number, { to }))
    ada = await ada.reload()
  }

  const phone = await openCorrespondent(team.device('bob', 'phone'))
  expect([laptop.messages, phone.messages]).toEqual([numbers(6), numbers(6)])
})

it('reaches a user who has been offline for 51 weeks, from old and new contacts', async () => {
  const bob = await openCorrespondent(team.device('bob'))
  const ada = await openCorrespondent(team.device('ada'))
  await ada.send('before', { to })
  await team.advance(MINUTE)
  await ada.tab.close()
  await bob.tab.close()

  await team.advance(51 * 7 * DAY)
  for (const userId of ['ada', 'eve']) {
    const sender = await openCorrespondent(team.device(userId))
    await sender.send(`from ${userId}`, { to })
  }

  const { messages } = await openCorrespondent(team.device('bob'))
  expect(messages.sort()).toEqual(['from ada', 'from eve'])
})

it('names the clock if it is too wrong to send mail', async () => {
  const bob = await openCorrespondent(team.device('bob'))

  // The application's server, which issues the token, has the right date.
  const token = await bob.tab.run(() => team.token({ userId: 'ada' }))
  const ada = await openCorrespondent(team.device('ada'), { token: () => token })
  ada.tab.page.dateErrorMs = -10 * DAY
  await team.advance(SECOND)

  await expect(ada.send('hello', { to })).rejects.toThrow(/clock/)
})
