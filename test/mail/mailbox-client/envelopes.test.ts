// Tests receiving and acknowledging envelopes. The client delivers each envelope once, batches the
// acknowledgements from one turn of the event loop into one frame, and holds a limited number of
// envelopes.

import { describe, expect, it } from 'vitest'
import { MAILBOX_ACK_IDS_MAX } from '../../../protocol/mail/mailbox/limits.ts'
import {
  MAILBOX_ACKED_IDS_MAX,
  MAILBOX_HELD_WINDOWS,
} from '../../../protocol/mail/mailbox-client.ts'
import { envelopeFrame, idOf, MailboxScenario, READY } from './fake-mailbox.ts'

const ownerSocket = () => new MailboxScenario().starts().isReady()
const reopened = (scene: MailboxScenario) => {
  scene.closes()

  while (scene.machine.state === 'waiting') {
    scene.after(100)
  }

  return scene.isReady()
}
const upTo = (count: number, from = 1) => Array.from({ length: count }, (_, i) => from + i)
const dropped = (scene: MailboxScenario, reason: string) =>
  scene.events.filter((each) => each === `drop ${reason}`).length

describe('a mailbox client that receives envelopes', () => {
  it('delivers the envelopes of one WebSocket message together', () => {
    const envelope = new Uint8Array(4_096).fill(7)
    const scene = ownerSocket()
      .saysTogether(envelopeFrame(1, { priority: 'high', envelope }), envelopeFrame(2))
      .says(envelopeFrame(3))
    expect(scene.handed).toEqual([[1, 2], [3]])
    expect(scene.envelopes[0]).toEqual({
      id: idOf(1),
      priority: 'high',
      storedAtMs: 472_222,
      envelope,
    })

    expect([scene.machine.held, scene.machine.heldBytes]).toEqual([3, 4_296])
  })

  it('drops an envelope that it already holds', () => {
    const scene = reopened(ownerSocket().says(envelopeFrame(1), envelopeFrame(2))).saysTogether(
      envelopeFrame(1),
      envelopeFrame(2),
      envelopeFrame(3),
    )

    expect([scene.handed, dropped(scene, 'duplicate')]).toEqual([[[1], [2], [3]], 2])
    expect(scene.acked).toEqual([])
    expect(scene.says(envelopeFrame(3), envelopeFrame(3)).machine.held).toBe(3)
  })
})

describe('a mailbox client that acknowledges envelopes', () => {
  it('sends all acknowledgements from one turn of the event loop in one frame', () => {
    const scene = ownerSocket().says(envelopeFrame(1), envelopeFrame(2), envelopeFrame(3))
    scene
      .dispatch({ kind: 'ack', ids: [idOf(2)] })
      .dispatch({ kind: 'ack', ids: [idOf(1), idOf(3)] })
    expect(scene.acked).toEqual([])
    scene.dispatch({ kind: 'endOfTurn' }).dispatch({ kind: 'endOfTurn' })
    expect([scene.acked, scene.machine.held, scene.machine.heldBytes]).toEqual([[[2, 1, 3]], 0, 0])
  })

  it('acknowledges each id once, including the ids of envelopes that it never received', () => {
    const scene = ownerSocket().says(envelopeFrame(1))
    scene
      .dispatch({ kind: 'ack', ids: [idOf(1), idOf(9), idOf(1)] })
      .dispatch({ kind: 'endOfTurn' })
    expect(scene.acked).toEqual([[1, 9]])
    expect([scene.machine.held, scene.machine.heldBytes]).toEqual([0, 0])
  })

  it('splits acknowledgements that do not fit in one frame', () => {
    const numbers = upTo(2 * MAILBOX_ACK_IDS_MAX + 5)
    const scene = ownerSocket()
      .dispatch({ kind: 'ack', ids: numbers.map(idOf) })
      .dispatch({ kind: 'endOfTurn' })
    expect(scene.acked.map((each) => each.length)).toEqual([
      MAILBOX_ACK_IDS_MAX,
      MAILBOX_ACK_IDS_MAX,
      5,
    ])

    expect(scene.acked.flat()).toEqual(numbers)
  })

  it('uses the next socket to send acknowledgements that were made while it was disconnected', () => {
    const scene = ownerSocket()
      .says(envelopeFrame(1), envelopeFrame(2))
      .closes()
      .takes(1)
      .after(250)

    expect([scene.opened, scene.acked]).toEqual([[1, 2], []])
    scene.isReady()
    expect(scene.acked).toEqual([[1]])
    scene.takes(2)
    expect(scene.acked).toEqual([[1], [2]])
  })

  it('repeats an acknowledgement only if the mailbox resends the envelope', () => {
    const scene = reopened(
      ownerSocket().says(envelopeFrame(1), envelopeFrame(2), envelopeFrame(3)).takes(1, 2),
    )
    expect(scene.acked).toEqual([[1, 2]])
    scene.saysTogether(envelopeFrame(1), envelopeFrame(2), envelopeFrame(3), envelopeFrame(4))
    expect([scene.acked, scene.handed, dropped(scene, 'duplicate')]).toEqual([
      [
        [1, 2],
        [1, 2],
      ],
      [[1], [2], [3], [4]],
      3,
    ])
  })

  it('remembers a limited number of acknowledged ids, forgetting the oldest', () => {
    const scene = ownerSocket().takes(...upTo(MAILBOX_ACKED_IDS_MAX + 1))
    scene.says(envelopeFrame(1), envelopeFrame(2), envelopeFrame(MAILBOX_ACKED_IDS_MAX + 1))
    expect([scene.handed, scene.acked.slice(-2)]).toEqual([
      [[1]],
      [[2], [MAILBOX_ACKED_IDS_MAX + 1]],
    ])
  })

  it('queues a limited number of acknowledgements while disconnected', () => {
    const scene = ownerSocket()
      .closes()
      .takes(...upTo(MAILBOX_ACKED_IDS_MAX + 10))
    scene.after(250).isReady()
    expect(scene.acked.flat()).toEqual(upTo(MAILBOX_ACKED_IDS_MAX, 11))
  })
})

describe('a mailbox client that is flooded with envelopes', () => {
  const window = { envelopes: 4, bytes: 1_000 }
  const most = window.envelopes * MAILBOX_HELD_WINDOWS
  const small = (number: number) => envelopeFrame(number, { envelope: new Uint8Array(10) })
  const narrow = () => new MailboxScenario({ window }).starts().isReady()

  it('drops and counts envelopes above its limit', () => {
    const scene = narrow().says(...upTo(100).map(small))
    expect([scene.handed.flat(), dropped(scene, 'over-window')]).toEqual([upTo(most), 100 - most])
    expect(scene.machine.held).toBe(most)
  })

  it('also limits the bytes that it holds, but accepts a single envelope of any size', () => {
    const large = (number: number) => envelopeFrame(number, { envelope: new Uint8Array(900) })
    const scene = narrow().says(...upTo(10).map(large))
    expect([scene.handed.flat(), dropped(scene, 'over-window')]).toEqual([[1, 2], 8])
    const huge = narrow().says(envelopeFrame(1, { envelope: new Uint8Array(9_000) }), small(2))
    expect([huge.handed.flat(), dropped(huge, 'over-window')]).toEqual([[1], 1])
  })

  it('applies the limits across reconnects', () => {
    const scene = narrow()
    for (let i = 0; i < 20; i++) {
      reopened(scene.says(...upTo(4, 1 + 4 * i).map(small)))
    }

    expect([scene.machine.held, dropped(scene, 'over-window')]).toEqual([most, 80 - most])
  })

  it('reconnects to fetch the dropped envelopes once it has room for a full receive window', () => {
    const scene = narrow().says(...upTo(most + 2).map(small))
    scene.takes(1, 2, 3)
    expect(scene.closed).toEqual([])
    scene.takes(4)
    expect([scene.acked, scene.closed, scene.events.at(-1)]).toEqual([
      [[1, 2, 3], [4]],
      [1],
      'interrupted',
    ])

    scene.after(250).isReady()
    scene.says(...upTo(most + 2 - 4, 5).map(small))
    expect(scene.handed.flat()).toEqual(upTo(most + 2))
    scene.takes(...upTo(most + 2))
    expect([scene.opened, scene.closed]).toEqual([[1, 2], [1]])
  })

  it('does not reconnect twice if the connection broke after envelopes were dropped', () => {
    const scene = narrow().says(...upTo(most + 1).map(small))
    scene.closes().takes(...upTo(most))
    expect([scene.opened, scene.closed]).toEqual([[1], []])
    scene
      .after(250)
      .says(READY, small(most + 1))
      .takes(most + 1)
    expect([scene.opened, scene.closed, scene.handed.flat()]).toEqual([[1, 2], [], upTo(most + 1)])
  })

  it('counts undecodable frames, and stays connected', () => {
    const scene = ownerSocket()
    for (let i = 0; i < 1_000; i++) {
      scene.sends(Uint8Array.of(0x65, i & 255))
    }

    expect([dropped(scene, 'malformed'), scene.machine.held, scene.machine.state]).toEqual([
      1_000,
      0,
      'joined',
    ])
  })
})
