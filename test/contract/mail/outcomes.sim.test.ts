// Tests that every mail gets an outcome, with whole clients in virtual time: through absences, lost
// storage, reloads and outages.

import { expect, it, vi } from 'vitest'
import type { MailOptions, WaypostError } from '../../../client/index.ts'
import { FakeResponse } from '../../sim/clients/platform/http.ts'
import type { EdgeCode } from '../../sim/clients/platform/workerd.ts'
import {
  DAY,
  type Device,
  HOUR,
  MINUTE,
  type Sdk,
  SECOND,
  startTeam,
  type Tab,
  type TabOptions,
  type Team,
} from '../../sim/clients/team.ts'

const HANDLED = ['delivered', 'handled']

/** A device that records its messages and outcomes across page loads. */
class Correspondent {
  readonly device: Device
  readonly received: unknown[] = []
  /** By message: its receipts, or the code with which `send()` has failed for good. */
  readonly outcomes = new Map<unknown, string[]>()
  readonly #sent = new Map<string, string[]>()
  tab!: Tab

  constructor(device: Device) {
    this.device = device
  }

  async open(options: TabOptions = {}, listenAfterMs = 0): Promise<this> {
    this.tab = await this.device.open(options)
    await this.device.team.advance(listenAfterMs)
    await this.tab.run((waypost) => {
      const mail = waypost.channel('mail')
      mail.on('message', (message) => void this.received.push(message))
      mail.on('receipt', ({ id, state }) => this.#sent.get(id)?.push(state))
    })

    await this.device.team.advance(10 * SECOND)
    return this
  }

  /** Sends the messages at once, to Bob by default, and resolves to their paths or error codes. */
  send(
    messages: readonly unknown[],
    options: MailOptions & { to?: string | { userId: string } } = {},
  ) {
    const sendOne = async (message: unknown) => {
      const sending = this.tab.waypost
        .channel('mail')
        .send(message, { to: { userId: 'bob' }, ...options })
      const outcomes: string[] = []
      this.#sent.set(sending.id, outcomes)
      this.outcomes.set(message, outcomes)

      try {
        return (await sending).via
      } catch (error) {
        const { code, messageId } = error as WaypostError
        outcomes.push(...(messageId === undefined ? [code] : []))
        return code
      }
    }

    return this.tab.run(() => Promise.all(messages.map(sendOne)))
  }
}

/** Starts with two users who have written to each other. */
async function start(vars = {}) {
  const team = await startTeam({ vars })
  const ada = await new Correspondent(team.device('ada')).open()
  const bob = await new Correspondent(team.device('bob')).open()
  await bob.send(['hello'], { to: { userId: 'ada' } })
  await team.advance(5 * SECOND)
  await ada.send(['hello'])
  await team.advance(5 * SECOND)

  expect([bob.received.pop(), ada.outcomes.get('hello')]).toEqual(['hello', HANDLED])
  ada.outcomes.clear()
  return { team, ada, bob }
}

const numbers = (length: number) => Array.from({ length }, (_, index) => index)

/** Logs in on four new devices, which replace the user's first one. */
async function replaceFirstDevice(team: Team, userId: string): Promise<void> {
  for (const index of numbers(4)) {
    const { tab } = await new Correspondent(team.device(userId, `window ${index}`)).open()
    await tab.close()
  }
}

it('encrypts unconfirmed mail again for a browser that has lost its storage', async () => {
  const { team, ada, bob } = await start()
  await bob.tab.close()
  bob.device.evict()
  await ada.send([1, 2, 3])

  await bob.open()
  await team.advance(2 * MINUTE)

  expect(bob.received).toEqual([1, 2, 3])
  expect([...ada.outcomes.values()]).toEqual([HANDLED, HANDLED, HANDLED])
})

it('reports expired mail, which holds up nothing even while its sender is offline', async () => {
  const { team, ada, bob } = await start()
  await bob.tab.close()
  await ada.send(['before'])
  await ada.send(['brief'], { ttlMs: HOUR })
  await ada.send(['after'])
  await ada.tab.close()

  await team.advance(DAY)
  await bob.open()
  expect(bob.received).toEqual(['before', 'after'])

  await ada.open()
  expect([...ada.outcomes.values()]).toEqual([HANDLED, ['expired'], HANDLED])
})

it.for(['closed', 'asleep'])(
  'a sender that was %s beyond the expiry first reads its acknowledgements',
  async (how) => {
    const { team, ada, bob } = await start()
    await bob.tab.close()
    await ada.send(['news'])
    await (how === 'closed' ? ada.tab.close() : ada.device.suspend())
    await bob.open()
    await bob.tab.close()

    await team.advance(20 * DAY)
    await (how === 'closed' ? ada.open() : ada.device.resume())
    await team.advance(MINUTE)

    expect(ada.outcomes.get('news')).toEqual(HANDLED)
  },
)

it('keeps receipts across page loads until there is a listener, and reports them once', async () => {
  const { team, ada } = await start()
  await ada.send(['news'])
  ada.tab.crash()
  const deaf = await ada.device.open()
  await team.advance(10 * SECOND)
  deaf.crash()

  await ada.open({}, 10 * SECOND)
  ada.tab.crash()
  await ada.open()

  expect(ada.outcomes.get('news')).toEqual(HANDLED)
})

it('sends a copy to a device that has been idle for forty days', async () => {
  const { team, ada, bob } = await start()
  const phone = await new Correspondent(team.device('bob', 'phone')).open()
  for (const { tab } of [ada, bob, phone]) {
    await tab.close()
  }

  await team.advance(40 * DAY)

  await bob.open()
  await ada.open()
  await ada.send(['news'])
  await ada.tab.close()
  await phone.open()

  expect([bob.received, phone.received]).toEqual([['news'], ['news']])
})

it('keeps the order of mail to a user and to the id of that user', async () => {
  const { team, bob } = await start()
  const cyd = await team.device('cyd').open()

  await cyd.run((waypost) => {
    const recipients = [{ userId: 'bob' }, bob.tab.waypost.id, { userId: 'bob' }]
    return Promise.all(recipients.map((to, index) => waypost.channel('mail').send(index, { to })))
  })
  await team.advance(5 * SECOND)

  expect(bob.received).toEqual([0, 1, 2])
})

it('lets only unsent mail follow a user to a new identity, in order', async () => {
  const { team, ada, bob } = await start()
  await bob.tab.close()
  await ada.send(['stored'], { ttlMs: 5 * MINUTE })
  ada.device.goOffline()
  await ada.send([1, 2], { timeoutMs: 5 * SECOND })

  const secret = () =>
    team.sdk.createIdentitySecret('another secret that is just as long as the first', {
      network: 'default',
      userId: 'bob',
    })
  const successor = new Correspondent(team.device('bob', 'phone'))
  await successor.open({ identity: { name: 'bob', secret }, replace: { identity: true } })
  ada.device.goOnline()
  await ada.send([3])
  await team.advance(5 * MINUTE)

  expect(successor.received).toEqual([1, 2, 3])
  expect([...ada.outcomes.values()]).toEqual([['expired'], HANDLED, HANDLED, HANDLED])
})

it('waits while the edge is down, even with a direct link, and then reaches all devices', async () => {
  const team = await startTeam()
  const ada = await new Correspondent(team.device('ada')).open({ relayOnly: false })
  const bob = await new Correspondent(team.device('bob')).open({ relayOnly: false })
  const phone = await new Correspondent(team.device('bob', 'phone')).open()

  for (const { tab } of [ada, bob]) {
    await tab.run((waypost) => waypost.room('office').ready)
  }

  await team.advance(10 * SECOND)

  ada.device.goOffline()
  bob.device.goOffline()
  expect(await ada.send([1, 2], { timeoutMs: 5 * SECOND })).toEqual(['timeout', 'timeout'])
  expect(bob.received).toEqual([])

  ada.device.goOnline()
  bob.device.goOnline()
  await team.advance(MINUTE)
  expect([bob.received, ...ada.outcomes.values()]).toEqual([[1, 2], HANDLED, HANDLED])
  expect(phone.received).toEqual([1, 2])
})

it("keeps a user's mailbox connected while its lease is renewed", async () => {
  const team = await startTeam()
  const ada = await new Correspondent(team.device('ada')).open()
  const states: boolean[] = []
  await ada.tab.run((waypost) => {
    waypost.on('status', ({ online }) => void states.push(online))
  })

  await team.advance(HOUR)

  expect(states).not.toContain(false)
})

it("goes by the edge's clock when the sender's is wrong", async () => {
  const { team, ada, bob } = await start()
  const phone = await new Correspondent(team.device('bob', 'phone')).open()
  await bob.tab.close()
  ada.tab.page.dateErrorMs = -36 * HOUR
  await team.advance(MINUTE)

  // By the device's own clock, the phone's prekeys would come from the future.
  await ada.send(['news'])
  await team.advance(MINUTE)

  expect([phone.received, ada.outcomes.get('news')]).toEqual([['news'], HANDLED])
})

it('rejects mail while the disk is full, and goes on afterwards', async () => {
  const { team, ada, bob } = await start()
  ada.device.disk.isFull = true
  await ada.send([1])
  ada.device.disk.isFull = false
  await ada.send([2])
  await team.advance(10 * SECOND)

  expect([bob.received, ...ada.outcomes.values()]).toEqual([[2], ['storage-failed'], HANDLED])
})

it('delivers a large backlog that an urgent message overtakes, while its sender is offline', async () => {
  const { team, ada, bob } = await start({ ALLOWANCE_SCALE: '20' })

  // A session keeps the keys of at most 1,000 messages that it has skipped.
  const backlog = numbers(1_010)
  await bob.tab.close()
  await ada.send(backlog)
  await ada.send(['urgent'], { priority: 'high' })
  await ada.tab.close()

  await bob.open()
  await team.advance(MINUTE)

  expect(bob.received.filter((message) => message !== 'urgent')).toEqual(backlog)
  expect(bob.received.indexOf('urgent')).toBeLessThan(backlog.length)
})

it('does not let a channel without a listener hold up the others', async () => {
  const { team, ada, bob } = await start()
  await ada.tab.run((waypost) => {
    const unheard = waypost.channel('unheard')
    return Promise.all(numbers(100).map((index) => unheard.send(index, { to: { userId: 'bob' } })))
  })

  await ada.send(['news'])
  await team.advance(10 * SECOND)

  expect(bob.received).toEqual(['news'])
})

it('asks again for the acknowledgements that were deleted when its device was replaced', async () => {
  const { team, ada, bob } = await start()
  await bob.tab.close()
  await ada.send(['news'])
  await ada.tab.close()
  await bob.open()
  await bob.tab.close()
  await replaceFirstDevice(team, 'ada')

  await ada.open()
  await bob.open()

  expect([bob.received, ada.outcomes.get('news')]).toEqual([['news'], HANDLED])
})

it("clears a replaced device's mailbox at the next attempt if the first has failed", async () => {
  const { team, ada, bob } = await start()
  await ada.tab.close()
  await bob.send(['news'], { to: { userId: 'ada' } })
  await bob.tab.close()

  const { objects } = team.sdk as Sdk & EdgeCode
  const mailbox: { vacate(): void } = objects.MAILBOXES?.prototype
  const vacate = vi.spyOn(mailbox, 'vacate').mockImplementationOnce(() => {
    throw new Error('the object was reset')
  })
  await replaceFirstDevice(team, 'ada')

  expect(vacate.mock.results.map(({ type }) => type)).toEqual(['throw', 'return'])
})

it('keeps a bounded amount of handled mail in a tab without a listener', async () => {
  const { team, ada, bob } = await start({ ALLOWANCE_SCALE: '20' })
  const idle = await bob.device.open()
  await ada.send(numbers(1_050), { timeoutMs: 4 * MINUTE })
  await team.until(() => bob.received.length === 1_050)
  await team.advance(SECOND)

  const late: unknown[] = []
  await idle.run((waypost) => waypost.channel('mail').on('message', (each) => void late.push(each)))
  await team.advance(SECOND)

  expect(late).toEqual(numbers(1_050).slice(50))
})

it('keeps the order in a new tab that hears of new mail before the mail that has waited', async () => {
  const { team, ada, bob } = await start()
  await bob.tab.close()
  const leader = await bob.device.open()
  await ada.send([1, 2])
  await team.advance(5 * SECOND)

  // The leader has no listener, and reads the new tab's request late, as a busy process would.
  const channel = [...bob.device.channels].find(({ name }) => name.startsWith('waypost mail'))!
  const receive = channel.onmessage!
  channel.onmessage = (event) => leader.page.after(20 * SECOND, () => receive(event))

  await bob.open()
  await ada.send([3])
  await team.advance(20 * SECOND)

  expect(bob.received).toEqual([1, 2, 3])
})

it('acknowledges to a replaced device that has come back in another slot', async () => {
  const { team, ada } = await start()
  await ada.tab.close()
  await replaceFirstDevice(team, 'ada')

  // The window in the first slot stays online, so another one has to make room.
  await team.device('ada', 'window 3').open()
  await team.advance(10 * SECOND)

  await ada.open()
  await ada.send(['news'])
  await team.advance(MINUTE)

  expect(ada.outcomes.get('news')).toEqual(HANDLED)
})

it('does not deliver a message that has expired, although the mailbox still has it', async () => {
  const { team, ada, bob } = await start()
  await bob.tab.close()

  // A mailbox rounds a long lifetime up to the hour.
  const untilFullHourMs = HOUR - Math.floor(team.world.nowMs % HOUR)
  const ttlMs = DAY + untilFullHourMs + MINUTE
  await ada.send(['stale'], { ttlMs })
  await ada.send(['fresh'])
  await ada.tab.close()

  await team.advance(ttlMs + 10 * MINUTE)
  await ada.open()
  await bob.open()

  expect([bob.received, ...ada.outcomes.values()]).toEqual([['fresh'], ['expired'], HANDLED])
})

it('counts the lifetime of mail from the present when it is sent just after a sleep', async () => {
  const { team, ada, bob } = await start()
  await bob.tab.close()
  ada.device.sleep(2 * HOUR, { stopsClock: true })
  await team.advance(2 * HOUR + 1)

  await ada.send(['news'], { ttlMs: HOUR })
  await team.advance(MINUTE)
  await bob.open()

  expect(ada.outcomes.get('news')).toEqual(HANDLED)
})

it('does not fail a message that has filled the mailbox itself, in a put whose response was lost', async () => {
  const { ada, bob } = await start({ TEST_MAILBOX_MESSAGES_MAX: '8' })
  await bob.tab.close()
  await ada.send([1, 2])
  ada.tab.page.intercept = async (_request, forward) => {
    await forward()
    return new FakeResponse('Bad gateway', { status: 502 })
  }
  await ada.send([3], { timeoutMs: SECOND })
  ada.tab.crash()

  await ada.open()
  await bob.open()

  expect([bob.received, ada.outcomes.get(3)]).toEqual([[1, 2, 3], HANDLED])
})

it('does not fail stored mail when a full disk keeps another tab from taking over', async () => {
  const { team, ada, bob } = await start()
  const leader = ada.tab
  await ada.open()
  ada.device.goOffline()
  await ada.send(['news'], { timeoutMs: SECOND })

  ada.device.disk.isFull = true
  leader.crash()
  await team.advance(3 * SECOND)
  ada.device.disk.isFull = false
  ada.device.goOnline()
  await team.advance(MINUTE)

  expect([bob.received, ada.outcomes.get('news')]).toEqual([['news'], HANDLED])
})

it('does not send a message again for a tab that was frozen while the leader sent it', async () => {
  const { team, ada, bob } = await start()
  await ada.open()
  await ada.send(['first'])
  ada.tab.start((waypost) =>
    waypost.channel('mail').send('second', { to: { userId: 'bob' }, timeoutMs: HOUR }),
  )
  await team.advance(8)
  ada.tab.page.suspend()
  await team.advance(5 * MINUTE)
  await bob.tab.close()

  ada.tab.page.dispatch('resume')
  ada.tab.page.resume()
  await team.advance(MINUTE)
  await bob.open()

  expect(bob.received).toEqual(['first', 'second'])
})

it("repeats a stranger's large message, which a mailbox keeps for only a week", async () => {
  const { team, ada, bob } = await start()
  const cyd = await new Correspondent(team.device('cyd')).open()
  const report = 'x'.repeat(30_000)
  await ada.tab.close()
  await bob.tab.close()
  await cyd.send([report], { ttlMs: 30 * DAY })
  await cyd.tab.close()

  await team.advance(10 * DAY)
  await cyd.open()
  await bob.open()

  expect(cyd.outcomes.get(report)).toEqual(HANDLED)
})

it('makes one request for a message, and one for the acknowledgement of several', async () => {
  const { team, ada, bob } = await start()
  const requests: string[] = []

  for (const { tab, device } of [ada, bob]) {
    tab.page.intercept = (request, forward) => {
      requests.push(`${device.userId} ${request.method}`)
      return forward()
    }
  }

  for (const message of numbers(3)) {
    await ada.send([message])
  }

  await team.advance(30 * SECOND)

  expect(requests).toEqual(['ada POST', 'ada POST', 'ada POST', 'bob POST'])
})

// Run it with MAIL_BACKLOG=10000 to fill a mailbox of the default size.
it('gives an outcome to each message of a backlog that overflows the mailbox', async () => {
  const count = Number(process.env.MAIL_BACKLOG ?? 400)
  const capacity = (count * 0.75) / 2 // One user gets half of the space for a priority.
  const { team, ada, bob } = await start({
    TEST_MAILBOX_MESSAGES_MAX: String(count),
    ALLOWANCE_SCALE: '20',
  })
  const bytesBefore = ada.device.disk.bytes
  await bob.tab.close()
  await ada.send(numbers(count), { timeoutMs: 4 * MINUTE })
  await ada.tab.close()

  await bob.open()
  await team.advance(2 * MINUTE)
  await ada.open()

  expect(bob.received).toEqual(numbers(capacity))
  expect([...ada.outcomes.values()]).toEqual(
    numbers(count).map((index) => (index < capacity ? HANDLED : ['mailbox-full'])),
  )
  expect(ada.device.disk.bytes).toBeLessThan(bytesBefore + 4_096)
})

it('lets mail pass a flood for a channel without a listener, and fails its excess', async () => {
  const { team, ada, bob } = await start({ ALLOWANCE_SCALE: '20' })
  const mallory = await team.device('mallory').open()
  const sentIds: string[] = []
  const failedIds: string[] = []

  const options = { to: { userId: 'bob' }, timeoutMs: HOUR }
  const sendJunk = (number: number) => {
    const sending = mallory.waypost.channel('junk').send(number, options)
    sentIds.push(sending.id)
    return sending
  }
  const floodAtOnce = (count: number) =>
    mallory.run(() => Promise.all(numbers(count).map(sendJunk)), HOUR)

  await mallory.run((waypost) =>
    waypost.channel('junk').on('receipt', ({ id, state }) => {
      if (state === 'failed') {
        failedIds.push(id)
      }
    }),
  )

  await floodAtOnce(100)
  await ada.send([1])
  await team.advance(10 * MINUTE)
  expect([bob.received, failedIds]).toEqual([[1], []])

  // This fills the inbox, which holds 1,000 messages, so it refuses the oldest tenth. The message
  // that has just arrived may or may not count.
  await floodAtOnce(900)
  await ada.send([2])
  await team.advance(2 * MINUTE)
  expect(bob.received).toEqual([1, 2])
  expect([sentIds.slice(0, 99), sentIds.slice(0, 100)]).toContainEqual(failedIds)

  // From now on, it refuses as soon as it is full. We check only that between 900 and 999 are
  // left.
  await mallory.run(async () => {
    for (const number of numbers(300)) {
      await sendJunk(number)
    }
  }, HOUR)
  await ada.send([3])
  await team.advance(10 * SECOND)
  expect(bob.received).toEqual([1, 2, 3])
  expect(sentIds.length - failedIds.length).toBeGreaterThanOrEqual(900)
  expect(sentIds.length - failedIds.length).toBeLessThan(1_000)
})

it('refuses nothing from a full inbox while the application listens for no mail', async () => {
  const { team, ada, bob } = await start({ ALLOWANCE_SCALE: 10 })
  await bob.tab.close()
  await ada.send(numbers(1_100), { timeoutMs: 4 * MINUTE })

  await bob.open({}, 10 * MINUTE)
  await team.until(() => bob.received.length === 1_100)
  expect(bob.received).toEqual(numbers(1_100))
})
