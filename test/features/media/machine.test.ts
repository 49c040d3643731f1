// Tests the decisions of one end of a call: the order of its work, colliding offers, and repairs.

import { describe, expect, it } from 'vitest'
import {
  type CallInput,
  CallMachine,
  type ConnectionSnapshot,
} from '../../../protocol/features/media/machine.ts'
import type { Signal } from '../../../protocol/features/media/signals.ts'

const OFFER = { type: 'offer', sdp: 'theirs' } as const
const ANSWER = { type: 'answer', sdp: 'theirs' } as const
const FINISHED = { kind: 'operationSettled' } as const
const OPENED = { kind: 'openingSettled' } as const
const RESEND = { kind: 'resendDescriptions' } as const

const NEW = { signalingState: 'stable', connectionState: 'new', hasRemoteDescription: false }
const CONNECTED = { ...NEW, connectionState: 'connected', hasRemoteDescription: true }
const FAILED = { ...CONNECTED, connectionState: 'failed' }
const withOwnOffer = (connection: ConnectionSnapshot) => ({
  ...connection,
  signalingState: 'have-local-offer',
})

/** Unless `content` says otherwise, a description is the first offer, or the answer to it. */
const signal = (content: Partial<Signal>, to?: number) =>
  ({ kind: 'signal', signal: { offerNumber: 1, ...content, from: 7, to } }) as const

/** Returns call number 3, with a connection. `run` unwraps the operations that are started. */
function openCall({ isPolite }: { isPolite: boolean }) {
  const machine = new CallMachine<string>({ number: 3, isPolite })
  machine.receive(OPENED, NEW)

  const run = (input: CallInput<string>, connection: ConnectionSnapshot | undefined) =>
    machine
      .receive(input, connection)
      .map((effect) => (effect.kind === 'start' ? effect.operation : effect))

  const makeOffer = () => {
    run({ kind: 'negotiationNeeded' }, NEW)
    run({ kind: 'offerSettled' }, withOwnOffer(NEW))
  }

  return { machine, run, makeOffer }
}

describe('the order of work', () => {
  it('waits for the connection, and then runs one operation at a time', () => {
    const machine = new CallMachine<string>({ number: 3, isPolite: true })
    expect(machine.receive({ kind: 'streamsChanged', outgoing: 'camera' }, undefined)).toEqual([])
    expect(machine.receive(signal({ description: OFFER }), undefined)).toEqual([])
    expect(machine.receive(signal({}), undefined)).toEqual([])
    expect(machine.receive(signal({ candidate: {} }), undefined)).toEqual([])

    expect(machine.receive(OPENED, NEW)).toMatchObject([{ operation: { kind: 'updateTracks' } }])

    for (const kind of ['answer', 'addCandidate']) {
      expect(machine.receive(FINISHED, NEW)).toMatchObject([{ operation: { kind } }])
    }

    expect(machine.receive(FINISHED, NEW)).toEqual([])
  })

  it('discards its work once the connection is gone', () => {
    const { run } = openCall({ isPolite: true })
    run(signal({ description: OFFER }), NEW)
    run(signal({ candidate: {} }), NEW)

    expect(run(FINISHED, undefined)).toEqual([])
    expect(run(FINISHED, NEW)).toEqual([])
  })
})

describe('colliding offers', () => {
  it('are ignored by the impolite side, which then accepts the answer to its own', () => {
    const { run } = openCall({ isPolite: false })
    expect(run({ kind: 'negotiationNeeded' }, NEW)).toEqual([{ kind: 'offer' }])
    expect(run(signal({ description: OFFER }), NEW)).toEqual([])

    run({ kind: 'offerSettled' }, withOwnOffer(NEW))
    expect(run(signal({ description: OFFER }), withOwnOffer(NEW))).toEqual([])
    expect(run(signal({ description: ANSWER }), withOwnOffer(NEW))).toEqual([
      { kind: 'acceptAnswer', description: ANSWER, theirStreams: [] },
    ])

    run(FINISHED, CONNECTED)
    expect(run(signal({ description: OFFER }), CONNECTED)).toMatchObject([{ kind: 'answer' }])
  })

  it('excuse the failure of a candidate only until the next description', () => {
    const { run, makeOffer } = openCall({ isPolite: false })
    const candidate = signal({ candidate: {} })
    makeOffer()
    run(signal({ description: OFFER }), withOwnOffer(NEW))
    expect(run(candidate, withOwnOffer(NEW))).toMatchObject([{ mayFail: true }])

    run(FINISHED, withOwnOffer(NEW))
    run(signal({ description: ANSWER }), withOwnOffer(NEW))
    run(FINISHED, CONNECTED)
    expect(run(candidate, CONNECTED)).toMatchObject([{ mayFail: false }])
  })

  it.each([
    { when: 'nothing collides', connection: NEW, needsNewConnection: false },
    { when: 'its first offer collides', connection: withOwnOffer(NEW), needsNewConnection: true },
    { when: 'a later one does', connection: withOwnOffer(CONNECTED), needsNewConnection: false },
  ])('are answered by the polite side if $when', ({ connection, needsNewConnection }) => {
    const { run } = openCall({ isPolite: true })
    expect(run(signal({ description: OFFER }), connection)).toEqual([
      { kind: 'answer', description: OFFER, theirStreams: [], needsNewConnection },
    ])
  })

  it("are judged when the offer's turn comes, and not when it arrives", () => {
    const { run, makeOffer } = openCall({ isPolite: false })
    makeOffer()
    run(signal({ description: ANSWER }), withOwnOffer(NEW))
    run(signal({ description: OFFER }), withOwnOffer(NEW))

    expect(run(FINISHED, CONNECTED)).toMatchObject([{ kind: 'answer' }])
  })
})

describe('repairs', () => {
  it.each(['connectionStateChanged', 'networkChanged', 'linkRestored'] as const)(
    'after %s, only the impolite side restarts ICE, and only without a path',
    (kind) => {
      const [polite, impolite] = [openCall({ isPolite: true }), openCall({ isPolite: false })]
      expect(impolite.run({ kind }, CONNECTED)).toEqual([])

      expect(impolite.run({ kind }, FAILED)).toEqual([{ kind: 'restartIce' }])
      expect(polite.run({ kind }, FAILED)).toEqual([{ kind: 'requestIceRestart' }])
    },
  )

  it.each(['new', 'disconnected', 'failed'])('try TURN again in the state %s', (state) => {
    const input = { kind: 'stillBlocked', usesTurn: true } as const
    const stuck = { ...CONNECTED, connectionState: state }

    expect(openCall({ isPolite: false }).run(input, stuck)).toEqual([{ kind: 'restartIce' }])
    expect(openCall({ isPolite: true }).run(input, stuck)).toEqual([{ kind: 'requestIceRestart' }])
  })

  it('leave a blocked call alone if it has no TURN server, or an attempt is pending', () => {
    const { run } = openCall({ isPolite: false })
    expect(run({ kind: 'stillBlocked', usesTurn: false }, FAILED)).toEqual([])

    for (const pending of [withOwnOffer(NEW), { ...CONNECTED, connectionState: 'connecting' }]) {
      expect(run({ kind: 'stillBlocked', usesTurn: true }, pending)).toEqual([])
    }
  })

  it('follow a request to restart ICE only on the impolite side', () => {
    const request = signal({ needsIceRestart: true })
    expect(openCall({ isPolite: false }).run(request, CONNECTED)).toEqual([{ kind: 'restartIce' }])
    expect(openCall({ isPolite: true }).run(request, CONNECTED)).toEqual([])
  })

  it('repeat an unanswered offer when the link returns', () => {
    const { run } = openCall({ isPolite: true })
    expect(run({ kind: 'linkRestored' }, withOwnOffer(FAILED))).toEqual([RESEND])
  })
})

describe('a repeated offer', () => {
  it.each([true, false])('gets the same answer, even beside an offer of ours', (isPolite) => {
    const { machine, run, makeOffer } = openCall({ isPolite })
    const offer = signal({ description: OFFER, offerNumber: 5 })
    run(offer, NEW)
    run(FINISHED, CONNECTED)
    makeOffer()

    expect(run(offer, withOwnOffer(CONNECTED))).toEqual([RESEND])
    expect(machine.withNumbers({ description: ANSWER })).toMatchObject({ offerNumber: 5 })
    expect(machine.withNumbers({ description: OFFER })).toMatchObject({ offerNumber: 1 })
  })

  it('has its second answer ignored, which must not pass for that of the next offer', () => {
    const { run, makeOffer } = openCall({ isPolite: false })
    const answerTo = (offerNumber: number) => signal({ description: ANSWER, offerNumber })
    makeOffer()
    run(answerTo(1), withOwnOffer(NEW))
    run(FINISHED, CONNECTED)
    expect(run(answerTo(1), CONNECTED)).toEqual([])

    makeOffer()
    expect(run(answerTo(1), withOwnOffer(CONNECTED))).toEqual([])
    expect(run(answerTo(2), withOwnOffer(CONNECTED))).toMatchObject([{ kind: 'acceptAnswer' }])
  })
})

describe('the numbers of calls', () => {
  it('show when the other side has begun a new call', () => {
    const { machine, run } = openCall({ isPolite: true })
    expect(machine.isSupersededBy({ from: 8 })).toBe(false)

    run(signal({}), NEW)
    expect(machine.withNumbers({})).toEqual({ from: 3, to: 7 })
    expect(machine.isSupersededBy({ from: 7 })).toBe(false)
    expect(machine.isSupersededBy({ from: 8 })).toBe(true)
  })

  it('keep out an offer that was meant for a call that we have ended', () => {
    const { machine, run } = openCall({ isPolite: true })

    expect(run(signal({ description: OFFER }, 2), NEW)).toEqual([{ kind: 'introduce' }])
    expect(machine.withNumbers({})).toEqual({ from: 3 })
  })
})
