// The head start acts before the outbox and the inbox exist, so whatever it does must be exactly
// what they decide when they get the same inputs.

import fc from 'fast-check'
import { expect, it } from 'vitest'
import { MIB } from '../../../../protocol/core/base/units.ts'
import { HeadStart } from '../../../../protocol/core/room/delivery/head-start.ts'
import { RoomInbox } from '../../../../protocol/core/room/delivery/inbox.ts'
import { type Position, withPosition } from '../../../../protocol/core/room/delivery/messages.ts'
import { newHandover, RoomOutbox } from '../../../../protocol/core/room/delivery/outbox.ts'

const data = Uint8Array.of(1)

const STEP = fc.record({
  kind: fc.constantFrom('added', 'removed', 'online', 'sendAll', 'sendTo'),
  member: fc.constantFrom('0', '1', '2', '11'),
  stream: fc.nat(1),
  flag: fc.boolean(),
})

it('sends the same link messages as the outbox', () => {
  let predictions = 0

  const property = fc.property(fc.nat(11), fc.array(STEP, { size: 'medium' }), (size, steps) => {
    let draws = 0
    const headStart = new HeadStart(() => ++draws / 1_000)
    const outbox = new RoomOutbox(newHandover(0), () => 0)
    const add = (member: string) =>
      outbox.receive({ kind: 'added', member, stay: member, alias: headStart.added(member) }, 0)
    const setOnline = (isOnline: boolean) => {
      headStart.setOnline(isOnline)
      outbox.receive({ kind: 'online', isOnline }, 0)
    }

    for (let member = 0; member < size; member++) {
      add(`${member}`)
    }
    setOnline(true)

    for (const [index, { kind, member, stream, flag }] of steps.entries()) {
      if (kind === 'added') {
        add(member)
      } else if (kind === 'online') {
        setOnline(flag)
      } else if (kind === 'removed') {
        headStart.removed(member)
        outbox.receive({ kind, member, hasTimedOut: flag }, 0)
      } else {
        const predicted = headStart.send(stream, kind === 'sendTo' ? member : undefined)
        const sent = outbox
          .receive({ kind, member, token: index + 1, stream, data }, 0)
          .filter((effect) => effect.kind === 'sendByLink')
          .map(({ message, bytes }) => [message.member, bytes])

        if (predicted !== undefined) {
          predictions++
          expect(predicted.map(([to, at]) => [to, withPosition(at, data)])).toEqual(sent)
        }
      }
    }
  })

  fc.assert(property)
  expect(predictions).toBeGreaterThan(0)
})

const POSITION: fc.Arbitrary<Position> = fc.record({
  kind: fc.constantFrom('roomWide', 'addressed'),
  stream: fc.nat(1),
  isFirst: fc.boolean(),
  number: fc.integer({ min: 1, max: 3 }),
  after: fc.nat(2),
  alias: fc.constant(7),
})

it('delivers a message only if the inbox delivers just that message', () => {
  const arrivals = fc.array(fc.tuple(fc.constantFrom('ada', 'bob'), POSITION), { size: 'medium' })

  const property = fc.property(arrivals, (messages) => {
    const headStart = new HeadStart(() => 0)
    const inbox = new RoomInbox<number>('self')

    for (const [message, [sender, position]] of messages.entries()) {
      const effects = inbox.receive({ kind: 'linkMessage', sender, position, message }, 0)
      if (headStart.receive(sender, position, 1)) {
        expect(effects).toEqual([{ kind: 'deliver', message }])
      }
    }
  })

  fc.assert(property)
})

it('stops delivering when the host has to keep too much for the inbox', () => {
  const headStart = new HeadStart(() => 0)
  const receive = (number: number) =>
    headStart.receive('ada', { kind: 'roomWide', stream: 0, number, isFirst: number === 1 }, MIB)

  expect([1, 2, 3, 4, 5].map(receive)).toEqual([true, true, true, false, false])
})
