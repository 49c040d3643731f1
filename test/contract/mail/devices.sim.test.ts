// Tests the promises about devices and storage (docs/guarantees.md) with whole clients in virtual
// time: long absences, replaced and removed devices, refused mailboxes and lost storage.

import { describe, expect, it } from 'vitest'
import type { DeviceReplacement } from '../../../client/users.ts'
import { FakeResponse } from '../../sim/clients/platform/http.ts'
import {
  DAY,
  type Device,
  HOUR,
  MINUTE,
  SECOND,
  startTeam,
  type TabOptions,
  type Team,
} from '../../sim/clients/team.ts'
import { reportOf } from '../../support/clients/report.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'

/** Opens a tab that records what happens to it, and waits until its mailbox has an outcome. */
async function open(device: Device, options?: TabOptions) {
  const { team } = device
  const tab = await device.open(options)
  const visit = {
    tab,
    received: [] as unknown[],
    replacements: [] as DeviceReplacement[],
    closeCode: undefined as string | undefined,
    mailState: () => reportOf(tab.waypost).mail?.state,
    send: (text: string, userId: string) =>
      tab.run((waypost) => waypost.channel('dm').send(text, { to: { userId } })),
    listDevices: () => tab.run((waypost) => team.sdk.listDevices(waypost)),
    openNotes: () => tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready),
  }

  await tab.run((waypost) => {
    waypost.channel('dm').on('message', (text) => visit.received.push(text))
    waypost.on('close', (error) => {
      visit.closeCode = error?.reason ?? error?.code
    })
    team.sdk.onDeviceReplaced(waypost, (replacement) => visit.replacements.push(replacement))
  })

  await team.advance(5 * SECOND)
  return visit
}

async function visitInPrivateWindows(team: Team, userId: string, count: number): Promise<void> {
  const browser = team.device(userId, 'private window')
  for (let visit = 0; visit < count; visit++) {
    const tab = await browser.open()
    await tab.close()
    browser.evict()
    await team.advance(MINUTE)
  }
}

describe('prekeys', () => {
  it('rotate weekly in a tab that is never reloaded', async () => {
    const team = await startTeam()
    const { tab } = await open(team.device('bot'))
    const published: string[] = []
    team.log = (_, what) => /PUT.*prekeys/.test(what) && published.push(what)

    for (let day = 0; day < 15; day++) {
      tab.device.sleep(DAY)
      await team.advance(DAY + MINUTE)
    }

    expect(published).toHaveLength(2)
  })
})

describe('a fifth device', () => {
  it('replaces an offline one, which all tabs and devices are told once', async () => {
    const team = await startTeam()
    const laptop = await open(team.device('ada'))
    const secondTab = await open(team.device('ada'))
    await visitInPrivateWindows(team, 'ada', 2)
    const phone = team.device('ada', 'phone')
    await (await open(phone)).tab.close()
    const [, oldestOffline] = await laptop.listDevices()

    const tablet = await open(team.device('ada', 'tablet'))
    const nextVisit = await open(phone)
    await nextVisit.tab.close()

    const newcomer = (await tablet.listDevices()).find(({ isCurrent }) => isCurrent)
    for (const { replacements } of [laptop, secondTab, nextVisit]) {
      expect(replacements).toMatchObject([
        { device: { id: oldestOffline?.id }, by: { id: newcomer?.id } },
      ])
    }

    expect((await open(phone)).replacements).toEqual([])
  })

  it('is refused while all four are online', async () => {
    const team = await startTeam()
    for (const name of 'abcd') {
      await open(team.device('ada', name))
    }

    await expect(team.device('ada').open()).rejects.toMatchObject({ code: 'too-many-devices' })
  })
})

describe('a replaced device', () => {
  it.each(['reloaded', 'still open'])('sends its unsent work when it is back, %s', async (how) => {
    const team = await startTeam()
    const bob = await open(team.device('bob'))
    const phone = team.device('ada', 'phone')
    let ada = await open(phone)
    const notes = await ada.openNotes()
    await ada.send('before', 'bob')
    await team.advance(10 * SECOND)

    phone.goOffline()
    await ada.tab.run(() => notes.doc.getText().insert(0, 'offline edit'))
    await expect(ada.send('offline mail', 'bob')).rejects.toMatchObject({ code: 'timeout' })
    await visitInPrivateWindows(team, 'ada', 3)
    const laptop = await open(team.device('ada'))
    expect((await laptop.listDevices()).at(-1)?.replacedAt).toBeDefined()

    if (how === 'reloaded') {
      phone.crash()
      ada = await open(phone)
      await ada.openNotes()
    }

    phone.goOnline()

    const copy = await laptop.openNotes()
    await team.until(() => `${copy.doc.getText()}` === 'offline edit' && bob.received.length > 1)
    await team.until(() => ada.mailState() === 'open')
    await bob.send('old contact', 'ada')
    await (await open(team.device('eve'))).send('new contact', 'ada')
    await team.advance(10 * SECOND)
    expect(bob.received).toEqual(['before', 'offline mail'])
    expect(ada.received).toEqual(['old contact', 'new contact'])
  })

  it('stays out once it is removed, after many more removals and after two years', async () => {
    const team = await startTeam()
    const phone = team.device('ada', 'phone')
    await (await open(phone)).tab.close()
    await visitInPrivateWindows(team, 'ada', 3)
    const laptop = await open(team.device('ada'))
    const replaced = (await laptop.listDevices()).find(({ replacedAt }) => replacedAt)
    await laptop.tab.run((waypost) => team.sdk.removeDevice(waypost, replaced?.id ?? ''))
    await laptop.tab.close()

    for (let count = 0; count < 20; count++) {
      const tab = await team.device('ada', 'kiosk').open()
      await tab.run((waypost) => waypost.signOut({ discardUnsent: true }))
      tab.crash()
      await team.advance(DAY)
    }

    await team.advance(730 * DAY)

    expect((await open(phone)).closeCode).toBe('device-removed')
  })
})

describe('a refused mailbox', () => {
  async function openAfterLoginEnded() {
    const team = await startTeam()
    await (await open(team.device('bob'))).tab.close()
    await (await open(team.device('ada'))).tab.close()

    const login = { isValid: false, calls: 0 }
    const token = () => {
      login.calls++
      return login.isValid
        ? team.sdk.createToken(TOKEN_SECRET, { userId: 'ada' })
        : (new FakeResponse('', { status: 401 }) as unknown as Response)
    }

    const ada = await open(team.device('ada'), { token })
    expect(ada.mailState()).toBe('failed')
    return { team, ada, login }
  }

  it.each(['joins a room', 'sends mail'])('reopens when the user signs in and %s', async (how) => {
    const { team, ada, login } = await openAfterLoginEnded()
    await team.advance(20 * SECOND)

    login.isValid = true

    if (how === 'joins a room') {
      await ada.tab.run((waypost) => waypost.room('lobby').ready)
    } else {
      await ada.send('I am back', 'bob')
    }

    await team.until(() => ada.mailState() === 'open', 2 * SECOND)
  })

  it("reopens after something else has answered at the edge's address", async () => {
    const team = await startTeam()
    const laptop = team.device('ada')
    laptop.goOffline()
    const ada = await open(laptop, { identity: 'ada' })
    ada.tab.page.intercept = async () => new FakeResponse('<h1>Not found</h1>', { status: 404 })
    laptop.goOnline()
    await team.advance(5 * MINUTE)
    expect(ada.mailState()).toBe('connecting')

    ada.tab.page.intercept = undefined

    await team.until(() => ada.mailState() === 'open', 3 * MINUTE)
  })

  it('reopens by itself, and rarely calls token() until then', async () => {
    const { team, ada, login } = await openAfterLoginEnded()
    await team.advance(HOUR)
    expect(login.calls).toBeLessThanOrEqual(10)

    login.isValid = true

    await team.until(() => ada.mailState() === 'open', 16 * MINUTE)
  })
})

describe('storage', () => {
  it('keeps working when the browser closes its connection, even during a write', async () => {
    const team = await startTeam()
    const ada = await open(team.device('ada'))
    const bob = await open(team.device('bob'))
    const texts = [...'0123456789']

    for (const [delayMs, text] of texts.entries()) {
      ada.tab.start(() => ada.tab.device.disk.loseConnections(), delayMs)
      bob.tab.device.disk.loseConnections()
      await ada.send(text, 'bob')
    }

    await team.advance(5 * SECOND)
    expect(bob.received).toEqual(texts)
  })

  it('closes every tab when it is evicted, and no longer reports anything as saved', async () => {
    const team = await startTeam()
    const laptop = team.device('ada')
    const [ada, secondTab] = [await open(laptop), await open(laptop)]
    const notes = await ada.openNotes()

    const syncing = ada.tab.run(() => {
      notes.doc.getText().insert(0, 'Hello')
      laptop.evict()
      return notes.sync()
    })

    await expect(syncing).rejects.toMatchObject({
      code: 'storage-failed',
      reason: 'storage-evicted',
    })

    await team.advance(10 * SECOND)
    expect([ada.closeCode, secondTab.closeCode]).toEqual(['storage-evicted', 'storage-evicted'])
    expect(notes.saved).toBe('memory')
    expect(await laptop.disk.databases()).toEqual([])
  })
})
