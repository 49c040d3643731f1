// Tests an outbox together with the inbox of one recipient. The tests manually delay or drop link
// messages and frames.

import { describe, expect, it, onTestFinished } from 'vitest'
import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/cbor.ts'
import { type InboxInput, RoomInbox } from '../../../../protocol/core/room/delivery/inbox.ts'
import {
  isPosition,
  isStatus,
  type Position,
  type Status,
} from '../../../../protocol/core/room/delivery/messages.ts'
import {
  type OutboxEffect,
  type OutboxInput,
  RoomOutbox,
  UNCONFIRMED_MAX,
} from '../../../../protocol/core/room/delivery/outbox.ts'
import { expectReleased } from '../../../support/released.ts'
import { ROOM_INBOX } from '../../resources.ts'

type Sent<Kind> = Extract<OutboxEffect, { kind: Kind }>

/**
 * A room in which Ada sends and Bob receives. Status messages and requests arrive instantly, and
 * the other members never respond.
 */
class Room {
  /** The messages that Bob's application received. */
  readonly received: string[] = []
  readonly outcomes: string[] = []
  readonly frames: Sent<'sendFrame'>[] = []
  readonly link: Sent<'sendByLink'>[] = []
  readonly #outbox = new RoomOutbox([0, 0, 0, 0], () => ++this.#draws / 2 ** 32)
  readonly #inbox = new RoomInbox<string>()
  #draws = 0
  #token = 0
  #nowMs = 0

  constructor(members: number) {
    for (let index = 0; index < members; index++)
      this.ada({ kind: 'added', member: index === 0 ? 'bob' : `m${index}` })
    this.ada({ kind: 'online', isOnline: true })
    onTestFinished(() => this.#expectReleased())
  }

  /** Lets everything that the test has left in transit arrive or expire. */
  #expectReleased(): void {
    this.ada({ kind: 'online', isOnline: true })
    this.passLink().passFrames().after(300_000)

    expectReleased(this.#outbox, ['#unconfirmed', '#unsent', '#retained', '#retainedBytes'])
    expectReleased(this.#inbox, ROOM_INBOX)
  }

  send(text: string, to?: string, stream = 2): this {
    const send = { token: ++this.#token, stream, data: encodeCbor([text], 'text') }
    return this.ada(
      to === undefined ? { kind: 'sendAll', ...send } : { kind: 'sendTo', member: to, ...send },
    )
  }

  ada(input: OutboxInput): this {
    for (const effect of this.#outbox.receive(input, this.#nowMs)) {
      if (effect.kind === 'settled') this.outcomes.push(effect.outcome)
      else if (effect.kind === 'sendFrame') this.frames.push(effect)
      else if (effect.kind === 'sendByLink' && effect.message.member === 'bob')
        this.link.push(effect)
      else if (effect.kind === 'sendStatus' && effect.member === 'bob')
        this.#passStatus(effect.status)
    }
    return this
  }

  bob(input: InboxInput<string>): this {
    for (const effect of this.#inbox.receive(input, this.#nowMs)) {
      if (effect.kind === 'deliver') this.received.push(effect.message)
      else if (effect.kind === 'missed') this.received.push('(missed)')
      else if (effect.kind === 'request')
        this.ada({ kind: 'requested', member: 'bob', next: effect.request[1] })
    }
    return this
  }

  passFrames(): this {
    for (const { bytes, token } of this.frames.splice(0))
      this.#pass(bytes, bytes.length).ada({ kind: 'accepted', token })
    return this
  }

  loseFrames(): this {
    for (const { token } of this.frames.splice(0)) this.ada({ kind: 'accepted', token })
    return this
  }

  passLink(): this {
    for (const { bytes, message } of this.link.splice(0))
      this.#pass(bytes, undefined).ada({ kind: 'linkSettled', message, outcome: 'delivered' })
    return this
  }

  failLink(): this {
    for (const { message } of this.link.splice(0))
      this.ada({ kind: 'linkSettled', message, outcome: 'failed' })
    return this
  }

  after(ms: number): this {
    for (const untilMs = this.#nowMs + ms; this.#nowMs < untilMs; ) {
      this.#nowMs += 500
      this.ada({ kind: 'wake' }).bob({ kind: 'wake' })
    }
    return this
  }

  #pass(bytes: Uint8Array, frameBytes: number | undefined): this {
    const [position, message] = decodeCbor(bytes) as [Position, string]
    return this.bob({ kind: 'message', member: 'ada', position, message, frameBytes })
  }

  #passStatus([kind, alias, streams]: Status): void {
    const decoded = streams.map(
      ([first, through, repairs]) =>
        [
          first,
          through,
          repairs.map(([number, bytes]) => [number, decodeCbor(bytes)[0] as string] as const),
        ] as const,
    )
    this.bob({ kind: 'status', member: 'ada', status: [kind, alias, decoded] })
    this.ada({ kind: 'statusSettled', member: 'bob', isDelivered: true })
  }
}

describe('message ordering in a large room', () => {
  it('delays a message to one member until the broadcast that was sent before it has arrived', () => {
    const room = new Room(12).send('all').send('you', 'bob').passLink()
    expect(room.received).toEqual([])
    expect(room.passFrames().received).toEqual(['all', 'you'])
  })

  it('does not let a broadcast overtake an earlier message to one member', () => {
    const room = new Room(12).send('you', 'bob').send('all').passFrames()
    expect(room.received).toEqual([])
    expect(room.passLink().received).toEqual(['you', 'all'])
    expect(room.send('next').link).toEqual([])
  })

  it('never delivers a broadcast from before a member joined once that member has received a newer message', () => {
    const room = new Room(0)
    for (let index = 0; index < 12; index++) room.ada({ kind: 'added', member: `m${index}` })
    room
      .send('old')
      .ada({ kind: 'added', member: 'bob' })
      .send('new', 'bob')
      .passFrames()
      .passLink()
    expect(room.after(2_000).received).toEqual(['new'])
  })

  it('does not delay messages of one priority for missing messages of another priority', () => {
    expect(
      new Room(12).send('low', undefined, 3).send('high', 'bob', 1).passLink().received,
    ).toEqual(['high'])
  })
})

describe('loss recovery', () => {
  it('fills a gap from the frames that the sender has retained', () => {
    const room = new Room(12).send('a').passFrames().send('b').loseFrames().send('c').passFrames()
    expect(room.after(1_000).received).toEqual(['a', 'b', 'c'])
  })

  it.each<[string, (room: Room) => unknown]>([
    ['a reconnect', (room) => room.bob({ kind: 'returned', member: 'ada' })],
    [
      'a frame that could not be decrypted',
      (room) => room.bob({ kind: 'frameLost', member: 'ada' }),
    ],
    [
      'the edge has skipped the recipient of a broadcast',
      (room) => room.ada({ kind: 'skipped', member: 'bob' }),
    ],
  ])('recovers the last message after %s', (_, happen) => {
    const room = new Room(12).send('a').passFrames().send('b').loseFrames()
    happen(room)
    expect(room.after(1_000).received).toEqual(['a', 'b'])
  })

  it('reports messages as missed if the sender no longer has them', () => {
    const room = new Room(12).send('a').passFrames().send('b').loseFrames().after(100_000)
    expect(room.send('c').passFrames().after(1_000).received).toEqual(['a', 'c', '(missed)'])
  })

  it('reports a loss if the last message sent over a link failed', () => {
    const room = new Room(3).send('a').passLink().send('b').failLink()
    expect(room.after(1_000).received).toEqual(['a', '(missed)'])
  })

  it('does not report a message as lost while it is still queued on the link to a slow member', () => {
    const room = new Room(3).send('a').passLink().send('b').bob({ kind: 'returned', member: 'ada' })
    expect(room.after(120_000).passLink().received).toEqual(['a', 'b'])
  })

  it('reports missed messages to a member that timed out, but does not resend what was sent during its absence', () => {
    const room = new Room(12).ada({ kind: 'removed', member: 'bob', hasLeft: false })
    room.send('secret').loseFrames().ada({ kind: 'added', member: 'bob' })
    expect(room.after(1_000).received).toEqual(['(missed)'])
  })

  it('reports missed messages to a member that timed out, even if the room was empty in the meantime', () => {
    const room = new Room(1).ada({ kind: 'removed', member: 'bob', hasLeft: false })
    expect(room.send('a').ada({ kind: 'added', member: 'bob' }).after(1_000).received).toEqual([
      '(missed)',
    ])
  })

  it('reports a loss to a member that was offline while a new member sent messages', () => {
    const room = new Room(0).send('a').ada({ kind: 'added', member: 'bob' })
    expect(room.bob({ kind: 'joinedWhileOffline', member: 'ada' }).after(1_000).received).toEqual([
      '(missed)',
    ])
  })

  it('retains every frame whose send is still pending, regardless of their total size', () => {
    const room = new Room(12).ada({ kind: 'online', isOnline: false })
    for (let count = 0; count < 120; count++) room.send('x'.repeat(50_000))
    room
      .ada({ kind: 'online', isOnline: true })
      .bob({ kind: 'returned', member: 'ada' })
      .after(2_000)
      .passFrames()
    expect([
      room.outcomes.length,
      room.received.length,
      room.received.includes('(missed)'),
    ]).toEqual([120, 120, false])
  })

  it('reports a possible loss when a member leaves while we are offline', () => {
    const room = new Room(3).bob({ kind: 'interrupted', members: ['ada'] })
    expect(room.bob({ kind: 'removed', member: 'ada', isBlocked: false }).received).toEqual([
      '(missed)',
    ])
  })

  it('handles a hostile member’s claim of a huge gap without iterating over the missing messages', () => {
    const streams = Array(4).fill([1, 2 ** 47, []])
    expect(
      new Room(3).bob({ kind: 'status', member: 'ada', status: ['answer', 1, streams] }).received,
    ).toEqual(['(missed)'])
  })

  it('recognizes malformed positions and statuses', () => {
    expect([[4, 1], [0, -1], [0, 0, []], [0, 1.5], [0, 1, 2], 'room'].filter(isPosition)).toEqual(
      [],
    )
    expect(
      [
        ['answer', 1, []],
        ['answer', 1, Array(4).fill([1, 1, [[1, 'text']]])],
      ].filter(isStatus),
    ).toEqual([])
  })
})

describe('a room-wide send', () => {
  it('waits for the edge’s confirmation, and resends the frame after a reconnect', () => {
    const room = new Room(12).send('a')
    room.frames.splice(0)
    expect(room.ada({ kind: 'online', isOnline: false }).outcomes).toEqual([])
    room.ada({ kind: 'online', isOnline: true }).passFrames()
    expect([room.outcomes, room.received]).toEqual([['edge'], ['a']])
  })

  it('succeeds in an empty room only while we are connected to it', () => {
    const room = new Room(0).send('a').ada({ kind: 'online', isOnline: false }).send('b')
    expect(room.outcomes).toEqual(['empty'])
    room.ada({ kind: 'added', member: 'bob' }).ada({ kind: 'online', isOnline: true }).passLink()
    expect([room.outcomes, room.received]).toEqual([['empty', 'member'], ['b']])
  })

  it('fails if the members time out while we are offline', () => {
    const room = new Room(1).ada({ kind: 'online', isOnline: false }).send('a')
    expect(room.ada({ kind: 'removed', member: 'bob', hasLeft: false }).outcomes).toEqual([
      'unreachable',
    ])
  })

  it('fails when too many sends are waiting for the edge’s confirmation', () => {
    const room = new Room(12)
    for (let count = 0; count <= UNCONFIRMED_MAX; count++) room.send('a')
    expect(room.outcomes).toEqual(['queue-full'])
  })
})
