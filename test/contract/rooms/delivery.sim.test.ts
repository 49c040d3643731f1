// Tests sections 1 to 3 of docs/guarantees.md in rooms, with whole clients in virtual time.

import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { FakeWebSocket } from '../../sim/clients/platform/network.ts'
import { MINUTE, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { fillRoom, join, type Member, numbers, ROOM_SIZES, watch } from '../members.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

it('slows a sender down for a slow listener, and delivers exactly what it has not refused as `queue-full`', async () => {
  const { ada, bob } = await fillRoom(team)
  const gate = Promise.withResolvers<void>()
  const received: number[] = []
  await bob.tab.run(() =>
    bob.room.channel<{ number: number }>('photos').on('message', ({ number }) => {
      received.push(number)
      return gate.promise
    }),
  )

  const photo = new Uint8Array(1_000)
  const options = { to: bob.id, timeoutMs: 60 * MINUTE }
  const sends: { code: string }[] = []
  const numbersWith = (code: string) => numbers(sends.length).filter((i) => sends[i]?.code === code)

  while (sends.length < 100_000 && sends.at(-1)?.code !== 'queue-full') {
    const batch = numbers(500).map((index) => ({ number: sends.length + index, photo }))
    for (const message of batch) {
      sends.push(watch(ada.tab, () => ada.room.channel('photos').send(message, options)))
    }

    await team.advance(SECOND)
  }

  expect(sends.at(-1)?.code).toBe('queue-full')
  const lastWaiting = sends.findLast(({ code }) => code === 'pending')
  expect(lastWaiting).toBeDefined()

  await bob.tab.run(() => gate.resolve())
  await team.until(() => lastWaiting?.code !== 'pending', 30 * MINUTE)
  await team.advance(10 * SECOND)

  expect(received).toEqual(numbersWith('none'))
  expect(received.length + numbersWith('queue-full').length).toBe(sends.length)
})

it('resolves a room-wide send in an empty room, but not while the sender is cut off', async () => {
  const ada = await join(team, 'ada')
  await ada.tab.run(() => ada.chat.send('to nobody'))

  ada.device.goOffline()
  await team.until(() => ada.room.state === 'offline')
  const sending = watch(ada.tab, () => ada.chat.send('anyone?'))
  await team.advance(15 * SECOND)
  expect(sending.code).toBe('pending')

  ada.device.goOnline()
  await team.until(() => sending.code === 'none')
})

describe.each(ROOM_SIZES)('among %i members', (size) => {
  it('a frozen member stalls nobody else', async () => {
    const { ada, bob, cy } = await fillRoom(team, size)
    cy.tab.page.suspend()

    for (const number of numbers(50)) {
      await ada.tab.run(() => ada.chat.send([number, new Uint8Array(50_000)]), 4 * SECOND)
    }

    await team.until(() => bob.received.length === 50, 4 * SECOND)
    expect(bob.events).not.toContain('missed')
  })

  it('a member catches up after an outage of 25 seconds, although the sender has left', async () => {
    const { ada, bob } = await fillRoom(team, size)
    bob.device.goOffline()
    const returnsAtMs = team.world.nowMs + 25 * SECOND

    await ada.tab.run(() => Promise.all(numbers(20).map((number) => ada.chat.send(number))))
    await ada.tab.close()
    await team.advance(returnsAtMs - team.world.nowMs)
    bob.device.goOnline()
    await team.advance(MINUTE)

    expect([bob.received, bob.events]).toEqual([numbers(20), ['leave ada']])
  })

  it('a member gets a message or `missed` after an outage of five minutes', async () => {
    const { ada, bob, cy } = await fillRoom(team, size)
    bob.device.goOffline()

    await ada.tab.run(() => ada.chat.send('news'))
    await team.advance(5 * MINUTE)
    bob.device.goOnline()
    await team.advance(MINUTE)

    expect(bob.received.includes('news') || bob.events.includes('missed')).toBe(true)
    expect([cy.received, cy.events]).toEqual([['news'], ['leave bob', 'join bob']])
  })

  it('messages to one peer and to everyone keep their order across a reconnect', async () => {
    const { ada, bob, cy } = await fillRoom(team, size, { relayOnly: false })
    const isForBob = (number: number) => number % 3 === 0

    for (const number of numbers(60)) {
      const options = isForBob(number) ? { to: bob.id } : {}
      ada.tab.start(() => ada.chat.send(number, options), 20 * number)
    }

    await team.advance(SECOND / 2)
    bob.tab.page.breakConnections({ page: true, edge: true })
    await team.advance(MINUTE)

    expect(bob.received).toEqual(numbers(60))
    expect(cy.received).toEqual(numbers(60).filter((number) => !isForBob(number)))
    expect([bob.events, cy.events]).toEqual([[], []])
  })

  it('an edge that repeats and swaps what it forwards cannot repeat or reorder messages', async () => {
    const { ada, bob } = await fillRoom(team, size)
    repeatAndSwap(bob)

    for (const number of numbers(30)) {
      const options = number % 2 === 0 ? { to: bob.id } : {}
      ada.tab.start(() => ada.chat.send(number, options).catch(() => {}), 200 * number)
    }

    await team.advance(MINUTE)

    // An edge can always withhold messages, so some may be missing.
    expect(bob.received.length).toBeGreaterThan(0)
    expect(bob.received).toEqual(numbers(30).filter((number) => bob.received.includes(number)))
  })

  it('a message that is altered on its way is not delivered in that form', async () => {
    const { ada, bob } = await fillRoom(team, size)
    const text = 'x'.repeat(20_000)
    const { send } = FakeWebSocket.prototype
    let alterations = 0

    const spy = vi.spyOn(FakeWebSocket.prototype, 'send')
    onTestFinished(() => spy.mockRestore())
    spy.mockImplementation(function (this: FakeWebSocket, data) {
      const isAltered = typeof data !== 'string' && data.length > text.length && alterations++ === 0
      send.call(this, isAltered ? data.with(10_000, data[10_000]! ^ 1) : data)
    })

    watch(ada.tab, () => ada.chat.send(text))
    await team.advance(MINUTE)

    expect(alterations).toBeGreaterThan(0)
    expect(bob.received.filter((message) => message !== text)).toEqual([])
  })
})

/** Delivers each pair of messages on the member's open sockets as second, first, second, first. */
function repeatAndSwap({ tab }: Member): void {
  for (const connection of tab.page.connections) {
    const toPage = connection.toPage.bind(connection)
    let first: (() => void) | undefined

    connection.toPage = (arrive) => {
      if (first === undefined) {
        first = arrive
        return
      }

      for (const delivery of [arrive, first, arrive, first]) {
        toPage(delivery)
      }

      first = undefined
    }
  }
}
