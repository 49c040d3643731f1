// Tests the machine that chooses between the outbox and a link, and ends each call of `send()`.

import { beforeEach, describe, expect, it } from 'vitest'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { MAIL_MESSAGE_BYTES_MAX } from '../../../protocol/mail/limits.ts'
import type { Failure } from '../../../protocol/mail/outbox/types.ts'
import {
  type RoutingEffect,
  type RoutingInput,
  RoutingMachine,
} from '../../../protocol/mail/routing.ts'

const BOB = 'peer-of-bob' as PeerId
const DEADLINE_MS = 30_000
const UNREACHABLE: Failure = { code: 'peer-unreachable', message: `${BOB} has no device` }
const NO_STORAGE: Failure = { code: 'storage-failed', message: 'the disk is full' }

let bob: { endpoint?: string; lacksMail: boolean; lacksMailbox: boolean }
let machine: RoutingMachine<string>

beforeEach(() => {
  bob = { lacksMail: false, lacksMailbox: false }
  machine = new RoutingMachine({
    findEndpoint: () => bob.endpoint,
    lacksMail: () => bob.lacksMail,
    lacksMailbox: () => bob.lacksMailbox,
  })
})

function describeEffect(effect: RoutingEffect<string>): string {
  if ('receipt' in effect) {
    return `${effect.kind} ${effect.receipt.id} ${effect.receipt.state}`
  }

  return effect.kind === 'fail'
    ? `fail ${effect.id} ${effect.error.code}`
    : `${effect.kind} ${effect.id}`
}

const dispatch = (input: RoutingInput<string>, nowMs = 0) =>
  machine.receive(input, nowMs).map(describeEffect)

const summary = (id: string, bytes = 10) => ({ id, to: BOB, userId: 'bob', channel: 'dm', bytes })

function begin(id: string, { bytes = 10, deadlineMs = DEADLINE_MS } = {}) {
  dispatch({ kind: 'begin', message: summary(id, bytes), deadlineMs })
}

const route = (id: string, targetTab?: string) => dispatch({ kind: 'route', id, targetTab })

function send(id: string, options?: { bytes?: number; deadlineMs?: number }) {
  begin(id, options)
  return route(id)
}

const giveUp = (id: string) =>
  dispatch({ kind: 'receipt', receipt: { ...summary(id), state: 'failed' }, failure: UNREACHABLE })

describe('the route', () => {
  it('is the outbox, even if the peer is connected', () => {
    expect(send('a')).toEqual(['mail a'])
    bob.endpoint = 'tab'
    expect(send('b')).toEqual(['mail b'])
  })

  it('is the link for a single tab, and for a peer that does not run mail', () => {
    begin('a')
    expect(route('a', 'tab')).toEqual(['sendByLink a'])

    Object.assign(bob, { endpoint: 'tab', lacksMail: true })
    expect(send('b')).toEqual(['sendByLink b'])
  })

  it('needs a link for a message that is too large for a mailbox', () => {
    const bytes = MAIL_MESSAGE_BYTES_MAX + 1
    expect(send('a', { bytes: MAIL_MESSAGE_BYTES_MAX })).toEqual(['mail a'])
    expect(send('b', { bytes })).toEqual(['fail b too-large'])

    bob.endpoint = 'tab'
    expect(send('c', { bytes })).toEqual(['sendByLink c'])
  })

  it('needs a link while storage is failing, until there is a new leader', () => {
    dispatch({ kind: 'storageFailed', failure: NO_STORAGE })
    expect(send('a')).toEqual(['fail a storage-failed'])

    bob.endpoint = 'tab'
    expect(send('b')).toEqual(['sendByLink b'])

    expect(dispatch({ kind: 'leaderChanged' })).toEqual([])
    expect(send('c')).toEqual(['mail c'])
  })

  it('changes to the link when the peer turns out not to run mail', () => {
    send('a')
    expect(dispatch({ kind: 'peerLacksMail', peer: BOB })).toEqual([])

    // The claim of one endpoint says nothing about another, which may be a removed device.
    bob.endpoint = 'tab'
    expect(dispatch({ kind: 'peerLacksMail', peer: BOB })).toEqual([])

    bob.lacksMail = true
    expect(dispatch({ kind: 'peerLacksMail', peer: 'cy' as PeerId })).toEqual([])
    expect(dispatch({ kind: 'peerLacksMail', peer: BOB })).toEqual(['cancelMail a', 'sendByLink a'])
    expect(dispatch({ kind: 'outboxRejected', id: 'a', failure: NO_STORAGE })).toEqual([])
  })

  it('falls back on the link only if the peer has never had a mailbox', () => {
    bob.endpoint = 'tab'
    send('a')
    expect(giveUp('a')).toEqual(['dismissReceipt a failed', 'fail a peer-unreachable'])

    bob.lacksMailbox = true
    send('b')
    expect(giveUp('b')).toEqual(['cancelMail b', 'sendByLink b', 'dismissReceipt b failed'])
  })
})

describe('a timeout', () => {
  it('comes at the deadline of each call, and leaves the message on its way', () => {
    send('late', { deadlineMs: 2_000 })
    send('early', { deadlineMs: 1_000 })
    expect(machine.wakeAtMs).toBe(1_000)
    expect(dispatch({ kind: 'wake' }, 999)).toEqual([])
    expect(dispatch({ kind: 'wake' }, 1_000)).toEqual(['timeOut early'])
    expect(machine.wakeAtMs).toBe(2_000)
    expect(machine.countUnawaited(['early', 'late', 'of another tab'])).toBe(2)

    expect(dispatch({ kind: 'sent', id: 'late', via: 'mailbox' })).toEqual(['succeed late'])
    expect(machine.wakeAtMs).toBeUndefined()
    expect(dispatch({ kind: 'leaderChanged' })).toEqual(['mail early'])
  })

  it('turns a later failure into one receipt', () => {
    send('a')
    begin('b')
    route('b', 'tab')
    dispatch({ kind: 'wake' }, DEADLINE_MS)

    expect(giveUp('a')).toEqual(['fail a peer-unreachable', 'reportReceipt a failed'])

    const error = new WaypostError('peer-unreachable', 'the peer has left')
    const linkFailed = { kind: 'linkFailed', id: 'b', error } as const
    expect(dispatch(linkFailed)).toEqual(['fail b peer-unreachable', 'reportReceipt b failed'])
    expect(dispatch(linkFailed)).toEqual([])
  })

  it('protects the message from a storage failure, because it may have been stored', () => {
    send('old', { deadlineMs: 1 })
    send('new')
    dispatch({ kind: 'wake' }, 1)

    const effects = dispatch({ kind: 'storageFailed', failure: NO_STORAGE })
    expect(effects).toEqual(['fail new storage-failed'])
  })
})

it('gives a new leader the undelivered messages, in the order in which they were routed', () => {
  for (const id of ['second', 'first', 'delivered', 'unrouted']) {
    begin(id)
  }
  for (const id of ['delivered', 'first', 'second']) {
    route(id)
  }

  const receipt = { ...summary('delivered'), state: 'delivered' } as const
  expect(dispatch({ kind: 'receipt', receipt, failure: undefined })).toEqual([
    'succeed delivered',
    'reportReceipt delivered delivered',
  ])
  expect(dispatch({ kind: 'leaderChanged' })).toEqual(['mail first', 'mail second'])
})

it('takes an aborted message back, and does not route it afterwards', () => {
  begin('a')
  const error = new WaypostError('aborted', 'send was aborted')

  expect(dispatch({ kind: 'aborted', id: 'a', error })).toEqual(['cancelMail a', 'fail a aborted'])
  expect(route('a')).toEqual([])
})

it('stores the unrouted messages when it closes, and rejects all calls', () => {
  send('a')
  begin('b')

  expect(dispatch({ kind: 'close' })).toEqual(['fail a closed', 'mail b', 'fail b closed'])
  expect(machine.wakeAtMs).toBeUndefined()
})

it('names the user in an error, also if the leader has looked that user up', () => {
  dispatch({ kind: 'begin', message: { ...summary('a'), to: undefined }, deadlineMs: DEADLINE_MS })
  route('a')
  dispatch({ kind: 'recipientFound', id: 'a', to: BOB })

  expect(
    machine.receive({ kind: 'outboxRejected', id: 'a', failure: UNREACHABLE }, 0),
  ).toMatchObject([{ error: { message: "'bob' has no device" } }])
})
