// Tests an outbox together with the inboxes of its recipients. Ada sends, and the tests decide when
// her link messages and her frames arrive.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/cbor.ts'
import { newHandover } from '../../../../protocol/core/room/delivery/handover.ts'
import { type InboxInput, RoomInbox } from '../../../../protocol/core/room/delivery/inbox.ts'
import { decodeLogged } from '../../../../protocol/core/room/delivery/logged-message.ts'
import {
  isLossReport,
  type Position,
  readPosition,
} from '../../../../protocol/core/room/delivery/messages.ts'
import {
  ACKNOWLEDGE_WITHIN_MS,
  CLOSING_PATIENCE_MS,
  type LinkOutcome,
  type OutboxInput,
  RoomOutbox,
  type SealEffect,
  UNCONFIRMED_MAX,
} from '../../../../protocol/core/room/delivery/outbox.ts'
import type { LinkMessage } from '../../../../protocol/core/room/delivery/outbox-members.ts'
import { cases } from '../../../support/cases.ts'
import { expectReleased } from '../../../support/released.ts'
import { ROOM_INBOX, ROOM_OUTBOX } from '../../resources.ts'

const NORMAL = 2
const TOO_LONG_FOR_A_FRAME = 70_000

interface Payload {
  readonly text: string
  /** Set if the message came over the link, which acknowledges it once it has been handled. */
  readonly sent?: LinkMessage
}

class Member {
  readonly inbox: RoomInbox<Payload>
  /** What the application has seen: messages, and `missed` events. */
  readonly received: string[] = []
  readonly link: { readonly message: LinkMessage; readonly bytes: Uint8Array }[] = []
  /** The frames in the log that the member has not read yet. */
  readonly unread: SealEffect[] = []

  constructor(name: string) {
    this.inbox = new RoomInbox(name)
    this.inbox.receive({ kind: 'online', isOnline: true }, 0)
  }
}

class Room {
  readonly members = new Map<string, Member>()
  readonly outcomes: string[] = []
  /** The frames that Ada has sealed and the edge has not received yet. */
  readonly appends: SealEffect[] = []
  readonly log: SealEffect[] = []
  outbox = new RoomOutbox(newHandover(0), () => ++this.#draws / 2 ** 32)
  hasKey = true
  #draws = 0
  #sendId = 0
  #nowMs = 0

  /** Bob is always there. The other members are called m1, m2 and so on. */
  constructor(others: number) {
    this.add('bob')

    for (let index = 1; index <= others; index++) {
      this.add(`m${index}`)
    }

    this.ada({ kind: 'online', isOnline: true })
  }

  get bob(): Member {
    return this.member('bob')
  }

  member(name: string): Member {
    return this.members.get(name) as Member
  }

  add(name: string): this {
    this.members.set(name, new Member(name))
    return this.ada({ kind: 'memberAdded', member: name, membershipId: name })
  }

  remove(name: string): this {
    this.members.delete(name)
    return this.ada({ kind: 'memberRemoved', member: name })
  }

  send(text: string, { to, bytes = 0 }: { to?: string; bytes?: number } = {}): this {
    const data = encodeCbor([text, new Uint8Array(bytes)], 'text')
    const send = { sendId: ++this.#sendId, priorityIndex: NORMAL, data }
    return this.ada(to ? { kind: 'sendTo', member: to, ...send } : { kind: 'sendAll', ...send })
  }

  ada(input: OutboxInput): this {
    for (const effect of this.outbox.receive(input, this.#nowMs)) {
      if (effect.kind === 'sendByLink') {
        this.member(effect.message.member).link.push(effect)
      } else if (effect.kind === 'reportLoss') {
        for (const name of this.members.keys()) {
          this.dispatchToInbox(name, {
            ...effect,
            kind: 'unreadable',
            sender: 'ada',
            isForUs: true,
          })
        }
      } else if (effect.kind === 'seal' && this.hasKey) {
        this.appends.push(effect)
        this.ada({ kind: 'sealed', attemptId: effect.attemptId, frame: new Uint8Array() })
      } else if (effect.kind === 'settled') {
        this.outcomes.push(effect.outcome)
      }
    }

    return this
  }

  dispatchToInbox(name: string, input: InboxInput<Payload>): this {
    const member = this.member(name)
    for (const effect of member.inbox.receive(input, this.#nowMs)) {
      if (effect.kind === 'missed') {
        member.received.push('missed')
        continue
      }

      if (effect.kind === 'deliver') {
        member.received.push(effect.message.text)
      }

      if (effect.message.sent !== undefined) {
        const outcome = effect.kind === 'overtaken' ? 'rejected' : 'delivered'
        this.ada({ kind: 'linkSettled', message: effect.message.sent, outcome })
      }
    }

    return this
  }

  passLink(name = 'bob', count = Number.POSITIVE_INFINITY): this {
    for (const { message: sent, bytes } of this.member(name).link.splice(0, count)) {
      const [fields, text] = decodeCbor(bytes) as [unknown, string]
      const position = readPosition(fields) as Position
      this.dispatchToInbox(name, {
        kind: 'linkMessage',
        sender: 'ada',
        position,
        message: { text, sent },
      })
    }

    return this
  }

  failLink(name: string, outcome: LinkOutcome): this {
    for (const { message } of this.member(name).link.splice(0)) {
      this.ada({ kind: 'linkSettled', message, outcome })
    }

    return this
  }

  /** The edge receives Ada's frames. */
  append(count = Number.POSITIVE_INFINITY): this {
    for (const frame of this.appends.splice(0, count)) {
      this.log.push(frame)

      for (const { unread } of this.members.values()) {
        unread.push(frame)
      }

      this.ada({ kind: 'appended', attemptId: frame.attemptId })
    }

    return this
  }

  readLog(name = 'bob', count = Number.POSITIVE_INFINITY): this {
    for (const frame of this.member(name).unread.splice(0, count)) {
      const message = frame.data && { text: decodeCbor(frame.data)[0] as string }
      this.dispatchToInbox(name, {
        ...frame,
        kind: 'frame',
        sender: 'ada',
        isLost: isLossReport(frame),
        message,
        bytes: 100,
      })
    }

    return this
  }

  /** Ada loses her socket with the frames that were on their way, and returns. */
  reconnect(): this {
    this.appends.length = 0
    return this.ada({ kind: 'online', isOnline: false }).ada({ kind: 'online', isOnline: true })
  }

  after(ms: number): this {
    this.#nowMs += ms
    this.ada({ kind: 'wake' })

    for (const name of this.members.keys()) {
      this.dispatchToInbox(name, { kind: 'wake' })
    }

    return this
  }

  /** Lets everything that is in transit arrive. */
  settle(): this {
    const isBusy = ({ link, unread }: Member) => link.length + unread.length > 0
    while (this.appends.length > 0 || [...this.members.values()].some(isBusy)) {
      this.append()
      for (const name of this.members.keys()) {
        this.readLog(name).passLink(name)
      }
    }

    return this
  }
}

const smallRoom = () => new Room(1)
const largeRoom = () => new Room(12)

describe('a small room', () => {
  it('sends copies over the links, and nothing to the log', () => {
    const room = smallRoom().send('one').send('two').settle().after(60_000)
    expect([room.bob.received, room.outcomes]).toEqual([
      ['one', 'two'],
      ['member', 'member'],
    ])
    expect([...room.log, ...room.appends]).toEqual([])
  })

  it('logs what a member does not acknowledge promptly, under a key without former members', () => {
    const room = smallRoom().send('one').passLink('m1').after(ACKNOWLEDGE_WITHIN_MS).append()
    expect(room.log).toMatchObject([{ number: 1, withoutFormerMembers: true }])
    expect(room.readLog().bob.received).toEqual(['one'])
    expect(room.settle().bob.received).toEqual(['one'])
  })

  it('logs what is unacknowledged when the sender closes', () => {
    const room = smallRoom().send('bye').passLink('m1').ada({ kind: 'closing' }).append()
    expect([room.readLog().bob.received, room.outbox.isIdle]).toEqual([['bye'], true])
  })

  it('tells the members that lack a message if the sender closes without a key', () => {
    const room = smallRoom()
    room.hasKey = false
    room.send('bye').passLink('m1').ada({ kind: 'closing' }).after(CLOSING_PATIENCE_MS)

    expect(room.bob.received).toEqual(['missed'])
    expect(room.member('m1').received).toEqual(['bye'])
  })

  it('needs every member to confirm a send once it is too late to report a loss', () => {
    const room = smallRoom()
    room.hasKey = false
    room.send('bye').ada({ kind: 'closing' }).after(CLOSING_PATIENCE_MS)

    expect(room.passLink('m1').outcomes).toEqual([])
    expect(room.passLink('bob').outcomes).toEqual(['member'])
  })

  it('reports a lost first message to its recipients, but not to a newcomer', () => {
    const room = smallRoom().send('one').add('newcomer').failLink('m1', 'absent').append()
    room.readLog().readLog('newcomer').after(5_000)

    expect(room.bob.received).toEqual(['missed'])
    expect(room.member('newcomer').received).toEqual([])
  })

  it('logs nothing for a member that is slow but keeps acknowledging', () => {
    const room = smallRoom().send('one').send('two').send('three').passLink('m1')
    for (let passed = 0; passed < 3; passed++) {
      room.after(ACKNOWLEDGE_WITHIN_MS - 1).passLink('bob', 1)
    }

    expect(room.appends).toEqual([])
  })

  it.each([
    ['a newcomer', (room: Room) => room.add('eve')],
    ['a blocked member', (room: Room) => room.ada({ kind: 'blockedChanged', hasBlocked: true })],
  ])('logs only a placeholder if %s could read the message', (_, change) => {
    const room = change(smallRoom().send('secret').passLink('m1'))
    room.after(ACKNOWLEDGE_WITHIN_MS).append().readLog()
    expect(room.log).toMatchObject([{ data: undefined, copiedTo: ['bob'] }])

    room.dispatchToInbox('bob', { kind: 'removed', sender: 'ada', isBlocked: false })
    expect(room.bob.received).toEqual(['missed'])
  })

  it('does not send a bulk transfer to a stalled member a second time', () => {
    const room = smallRoom()
    for (let sent = 0; sent < 100; sent++) {
      room.send(`${sent}`, { bytes: 50_000 })
    }

    room.passLink('m1').after(ACKNOWLEDGE_WITHIN_MS)

    while (room.appends.length > 0) {
      room.append().readLog()
    }

    expect(room.log.length).toBeLessThan(10)
    expect(room.settle().bob.received).toEqual(Array.from({ length: 100 }, (_, at) => `${at}`))
  })

  it('does not make a member wait for copies that it has refused', () => {
    const room = smallRoom().ada({ kind: 'online', isOnline: false })
    room.send('one', { to: 'bob' }).send('two').send('three').failLink('bob', 'absent')
    room.ada({ kind: 'online', isOnline: true }).append().readLog()
    expect(room.bob.received).toEqual(['two', 'three'])
  })

  it('waits only once for copies that fail after their frames were logged', () => {
    const room = smallRoom().send('one', { to: 'bob' }).send('two').send('three')
    room.after(ACKNOWLEDGE_WITHIN_MS).append().readLog().failLink('bob', 'absent')
    expect(room.after(60_000).bob.received).toEqual(['two', 'three'])
  })

  it('waits only once for many messages that were lost while their sender was away', () => {
    const room = smallRoom().send('before').settle().ada({ kind: 'online', isOnline: false })
    for (let sent = 0; sent < 24; sent++) {
      room.send('lost')
    }

    // The newcomer keeps the content out of the log, so each frame only says that it is lost.
    room.failLink('bob', 'absent').add('eve').ada({ kind: 'online', isOnline: true })
    room.append().readLog().send('after', { to: 'bob' }).passLink()

    expect(room.after(3_000).bob.received).toEqual(['before', 'missed', 'after'])
    expectReleased(room.bob.inbox, ROOM_INBOX)
  })

  it('waits only once for the gaps between messages to one member', () => {
    const room = smallRoom().send('before').settle().ada({ kind: 'online', isOnline: false })
    for (const text of ['one', 'two', 'three']) {
      room.send('lost').failLink('bob', 'failed').send(text, { to: 'bob' }).passLink()
    }

    expect(room.after(60_000).bob.received).toEqual(['before', 'missed', 'one', 'two', 'three'])
  })

  it('still waits for a copy if the news of its loss is more recent than an earlier gap', () => {
    const room = smallRoom().send('before').settle()
    room.send('lost').failLink('bob', 'failed').send('slow').add('eve').failLink('m1', 'failed')
    room.reconnect().append().readLog('bob', 1).after(2_000).readLog().after(1_000)

    expect(room.passLink().bob.received).toEqual(['before', 'missed', 'slow'])
  })

  it('still owes a message to a member that timed out and returned while the sender was away', () => {
    const room = smallRoom().ada({ kind: 'online', isOnline: false }).send('one').after(5_000)
    room.ada({ kind: 'memberRemoved', member: 'bob', hasTimedOut: true })
    room
      .ada({ kind: 'memberAdded', member: 'bob', membershipId: 'bob' })
      .ada({ kind: 'online', isOnline: true })
    expect(room.settle().bob.received).toEqual(['one'])
  })

  it('works without the edge', () => {
    const room = smallRoom().ada({ kind: 'online', isOnline: false }).send('one').settle()
    expect([room.bob.received, room.outcomes]).toEqual([['one'], ['member']])
  })

  it('fails a send that every member rejects', () => {
    const room = smallRoom().send('one').failLink('bob', 'rejected').failLink('m1', 'rejected')
    expect([room.outcomes, room.appends]).toEqual([['unreachable'], []])
  })

  it('defers a send while we are cut off and know nobody', () => {
    const room = new Room(0).remove('bob').ada({ kind: 'online', isOnline: false }).send('one')
    expect(room.outcomes).toEqual([])

    room.add('bob').ada({ kind: 'online', isOnline: true }).settle()
    expect(room.bob.received).toEqual(['one'])
  })
})

describe('a large room', () => {
  it('sends one frame and uses no link', () => {
    const room = largeRoom().send('one')
    expect([...room.members.values()].flatMap(({ link }) => link)).toEqual([])
    expect([room.settle().bob.received, room.outcomes]).toEqual([['one'], ['edge']])
  })

  it('submits unconfirmed frames again after a reconnect, and delivers a repeated one once', () => {
    const room = largeRoom().send('one').send('two')
    room.bob.unread.push(room.appends[0] as SealEffect)
    expect(room.reconnect().settle().bob.received).toEqual(['one', 'two'])
  })

  it('reports a frame that the log has lost, and goes on', () => {
    const room = largeRoom().send('one').send('two').send('three').append()
    room.bob.unread.splice(1, 1)
    expect(room.readLog().after(3_000).bob.received).toEqual(['one', 'missed', 'three'])
  })

  it('reports a frame whose key is unavailable, but not one from before our join', () => {
    const unreadable = { kind: 'unreadable', sender: 'ada', priorityIndex: NORMAL } as const
    const room = largeRoom().dispatchToInbox('bob', { ...unreadable, number: 1, isForUs: false })
    expect(room.bob.received).toEqual([])
    expect(
      room.dispatchToInbox('bob', { ...unreadable, number: 2, isForUs: true }).bob.received,
    ).toEqual(['missed'])
  })

  it('does not deliver a frame that the edge replays after a false leave', () => {
    const room = largeRoom().send('one').settle()
    room.dispatchToInbox('bob', { kind: 'removed', sender: 'ada', isBlocked: false })
    room.bob.unread.push(...room.log)
    expect(room.readLog().bob.received).toEqual(['one'])
  })

  it('keeps messages to one member in order with frames, whichever is faster', () => {
    const room = largeRoom().send('one').append().send('two', { to: 'bob' }).send('three').append()
    expect(room.readLog().bob.received).toEqual(['one'])
    expect(room.passLink().bob.received).toEqual(['one', 'two', 'three'])

    room.send('four').append().send('five', { to: 'bob' }).passLink()
    expect(room.readLog().bob.received.slice(3)).toEqual(['four', 'five'])
  })

  it('loses no message because the frames of another sender fill the inbox', () => {
    const room = largeRoom()
    const frame = {
      sender: 'eve',
      priorityIndex: NORMAL,
      previous: 0,
      isLost: false,
      message: undefined,
    }

    for (let number = 1; number <= 64; number++) {
      room.dispatchToInbox('bob', {
        ...frame,
        kind: 'frame',
        number,
        copiedTo: ['bob'],
        bytes: 65_024,
      })
    }

    room.send('private', { to: 'bob' }).send('public').append().readLog().passLink()
    expect(room.bob.received.filter((text) => text !== 'missed')).toEqual(['private', 'public'])
  })

  it('names the recipient of a private message by an alias, once it knows that alias', () => {
    const room = largeRoom().send('one', { to: 'bob' }).settle()
    room.send('two', { to: 'bob' }).send('three')
    expect(room.appends).toMatchObject([{ copiedTo: [expect.any(Number)] }])
  })

  it('delivers a message to one member while the sender lacks the edge', () => {
    const room = largeRoom().ada({ kind: 'online', isOnline: false })
    room.send('one').send('two', { to: 'bob' }).passLink()
    expect(room.bob.received).toEqual(['one', 'two'])
  })

  it('sends a message that is too long for a frame over the links, in its place', () => {
    const room = largeRoom().send('one', { bytes: TOO_LONG_FOR_A_FRAME }).send('two').append()
    expect(room.readLog().bob.received).toEqual([])
    expect(room.passLink().bob.received).toEqual(['one', 'two'])
  })

  it('rejects sends beyond the limit of unconfirmed ones', () => {
    const room = largeRoom()
    for (let sent = 0; sent <= UNCONFIRMED_MAX; sent++) {
      room.send(`${sent}`)
    }

    expect(room.outcomes).toEqual(['queue-full'])
    expect(room.settle().bob.received).toHaveLength(UNCONFIRMED_MAX)
  })

  it('logs in its next stay what it could not log before it left', () => {
    const room = largeRoom().send('one').settle().send('two')
    room.appends.length = 0
    room.outbox = new RoomOutbox(room.outbox.handOver(), Math.random)

    for (const member of room.members.keys()) {
      room.ada({ kind: 'memberAdded', member, membershipId: member })
    }

    room.ada({ kind: 'online', isOnline: true }).send('three').settle()
    expect(room.bob.received).toEqual(['one', 'two', 'three'])
  })

  it("does not show an earlier stay's message to the members that it finds on its return", () => {
    const room = largeRoom().send('secret')
    room.appends.length = 0
    room.outbox = new RoomOutbox(room.outbox.handOver(), Math.random)
    room.members.clear()

    room.add('eve').ada({ kind: 'online', isOnline: true }).settle()
    expect([room.log[0]?.data, room.member('eve').received]).toEqual([undefined, []])
  })

  it('reports a message as missed instead of delivering it many minutes after its timeout', () => {
    const room = largeRoom().send('one').settle().ada({ kind: 'online', isOnline: false })
    room.send('stale').ada({ kind: 'cancel', sendId: 2 }).after(600_000)
    room.ada({ kind: 'online', isOnline: true }).settle().after(3_000)
    expect(room.bob.received).toEqual(['one', 'missed'])
  })
})

describe('a room that crosses the size of ten', () => {
  const STEPS: Record<string, (room: Room, text: string) => unknown> = {
    broadcast: (room, text) => room.send(text),
    longBroadcast: (room, text) => room.send(text, { bytes: TOO_LONG_FOR_A_FRAME }),
    privateMessage: (room, text) => room.send(text, { to: 'bob' }),
    passLink: (room) => room.passLink('bob', 1),
    append: (room) => room.append(1),
    readLog: (room) => room.readLog('bob', 1),
    reconnect: (room) => room.reconnect(),
    wait: (room) => room.after(600),
    resize: (room, name) => {
      const tenth = [...room.members.keys()][9]
      return tenth === undefined ? room.add(name) : room.remove(tenth)
    },
    othersAnswer: (room) => {
      for (const name of room.members.keys()) {
        room.passLink(name, name === 'bob' ? 0 : undefined)
      }
    },
  }

  const SENDS = ['broadcast', 'longBroadcast', 'privateMessage']

  it('delivers everything once and in order, however the links and the log interleave', () => {
    const steps = fc.array(fc.constantFrom(...Object.keys(STEPS)), { maxLength: 80, size: 'max' })
    const property = fc.property(steps, (names) => {
      const room = new Room(8)
      for (const [index, name] of names.entries()) {
        STEPS[name]?.(room, `${index}`)
      }

      room.settle()

      const sent = names.flatMap((name, index) => (SENDS.includes(name) ? [`${index}`] : []))
      expect(room.bob.received).toEqual(sent)
      expectReleased(room.outbox, ROOM_OUTBOX)

      for (const { inbox, received } of room.members.values()) {
        expect(received).not.toContain('missed')
        expectReleased(inbox, ROOM_INBOX)
      }
    })

    fc.assert(property, { numRuns: cases(200) })
  })
})

it('recognizes malformed positions and frames', () => {
  const positions = [[4, 1, true], [0, -1, true], [0, 0, true], [0, 1.5, true], [0, 1], 'room']
  expect(positions.filter(readPosition)).toEqual([])

  const frames = [[], [-1, []], [0, 'bob'], [0, [], 'text']]
  expect(frames.filter((values) => decodeLogged(encodeCbor(values, 'frame')))).toEqual([])
})
