// Tests mail to users who have logged in on pages that do not call `openMail()`.

import { expect, it } from 'vitest'
import { type Device, MINUTE, SECOND, startTeam, type Tab } from '../../sim/clients/team.ts'

const PROMPTLY_MS = 2 * SECOND
const WITHOUT_MAIL = { features: [] }

function mailBob(from: Tab, { keepForNextLogin = true, withinMs = PROMPTLY_MS } = {}) {
  const options = { to: { userId: 'bob' }, keepForNextLogin }
  return from.run((waypost) => waypost.channel('dm').send('Hi', options), withinMs)
}

async function visitWithoutMail(device: Device): Promise<void> {
  const tab = await device.open(WITHOUT_MAIL)
  await device.team.advance(MINUTE)
  await tab.close()
}

async function readMail(device: Device): Promise<unknown[]> {
  const received: unknown[] = []
  const tab = await device.open()
  await tab.run((waypost) => waypost.channel('dm').on('message', (text) => received.push(text)))
  await device.team.advance(MINUTE)
  await tab.close()

  return received
}

/** Bob has logged in on his laptop and then on his phone, and has opened mail on neither. */
async function start() {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const [laptop, phone] = [team.device('bob'), team.device('bob', 'phone')] as const
  await visitWithoutMail(laptop)
  await visitWithoutMail(phone)

  return { team, ada, laptop, phone }
}

it.each(['laptop', 'phone', 'new tablet'])('waits until the %s opens mail', async (name) => {
  const { team, ada } = await start()
  await mailBob(ada)
  await ada.run((waypost) => waypost.signOut())

  expect(await readMail(team.device('bob', name))).toEqual(['Hi'])
})

it('outlasts the sign-out and the replacement of devices without mail', async () => {
  const { team, ada, laptop } = await start()
  await mailBob(ada)
  ada.crash()

  const tab = await laptop.open(WITHOUT_MAIL)
  await tab.run((waypost) => waypost.signOut())
  for (let count = 0; count < 6; count++) {
    await visitWithoutMail(team.device('bob', `private window ${count}`))
  }

  expect(await readMail(team.device('bob', 'tablet'))).toEqual(['Hi'])
})

it('waits for a user whose page without mail shares a room with the sender', async () => {
  const { ada, laptop } = await start()
  const bob = await laptop.open(WITHOUT_MAIL)
  for (const tab of [bob, ada]) {
    await tab.run((waypost) => waypost.room('board').ready)
  }

  await mailBob(ada)
  ada.crash()
  await bob.close()

  expect(await readMail(laptop)).toEqual(['Hi'])
})

it('waits for a user whose page closed between opening mail and publishing prekeys', async () => {
  const { team, ada, phone } = await start()
  team.log = (_who, what) => {
    if (/PUT .*\/access/.test(what)) {
      phone.crash()
    }
  }
  const tab = await phone.open(WITHOUT_MAIL)
  tab.start(team.sdk.openMail)
  await team.until(() => phone.pages.size === 0)
  team.log = undefined

  await mailBob(ada)
  ada.crash()

  expect(await readMail(phone)).toEqual(['Hi'])
})

it('fails at once without `keepForNextLogin`, and says why', async () => {
  const { ada, laptop } = await start()

  await expect(mailBob(ada, { keepForNextLogin: false })).rejects.toMatchObject({
    code: 'peer-unreachable',
    message: expect.stringContaining('never opened mail'),
    hint: expect.stringContaining('keepForNextLogin'),
  })
  expect(await readMail(laptop)).toEqual([])
})

it('uses only the prekeys of the devices that have opened mail, if there are any', async () => {
  const { ada, laptop, phone } = await start()
  await readMail(phone)
  await mailBob(ada)
  ada.crash()

  expect(await readMail(laptop)).toEqual([])
  expect(await readMail(phone)).toEqual(['Hi'])

  await mailBob(await ada.device.open(), { keepForNextLogin: false })
  expect(await readMail(laptop)).toContain('Hi')
  expect(await readMail(phone)).toEqual(['Hi'])
})

it('gives a device that has only just logged in the time to open mail', async () => {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open(WITHOUT_MAIL)
  await team.advance(SECOND)

  bob.start(team.sdk.openMail, 2 * SECOND)
  await mailBob(ada, { keepForNextLogin: false, withinMs: 20 * SECOND })
})

it('reaches the edge before the timeout if that device does not open mail', async () => {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open(WITHOUT_MAIL)
  await team.advance(SECOND)
  await bob.close()

  await mailBob(ada, { withinMs: 20 * SECOND })
  ada.crash()

  expect(await readMail(bob.device)).toEqual(['Hi'])
})
