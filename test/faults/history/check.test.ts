// Tests the checker itself with hand-written histories, to prove that each rule can detect a
// violation.

import { expect, it } from 'vitest'
import { undelivered, violations } from './check.ts'
import type { CallKind, Event, Key, MessageKind, Recorded } from './events.ts'

/** A time in seconds, and the event that happened at that time. */
type Step = readonly [number, Event]

const started = (client: string, identity = client, device = client): Step => [
  0,
  { type: 'started', client, identity, device },
]
const ended = (at: number, client: string, how: 'killed' | 'closed'): Step => [
  at,
  { type: 'ended', client, how },
]
const sees = (at: number, client: string, event: Recorded<'peer'>['event'], name: string): Step => [
  at,
  { type: 'peer', client, event, connectionId: name, name, version: 0 },
]
const outage = (from: number, to: number, client: string): Step[] => [
  [from, { type: 'fault', id: 1, kind: 'refuse', clients: [client] }],
  [to, { type: 'healed', id: 1 }],
]
const calls = (at: number, key: Key, kind: CallKind, details = {}): Step => [
  at,
  { type: 'call', client: key.split(':')[0]!, key, kind, ...details },
]
/** A call that resolves at once. */
const succeeds = (at: number, key: Key, kind: CallKind, details = {}, result = {}): Step[] => [
  calls(at, key, kind, details),
  [at, { type: 'resolved', client: key.split(':')[0]!, key, ...result }],
]
const fails = (at: number, code: string | undefined): Step => [
  at,
  { type: 'rejected', client: 'ada', key: 'ada:1', code, message: 'it failed' },
]
const receives = (
  at: number,
  client: string,
  key: Key,
  kind: MessageKind,
  isIntact = true,
): Step => [at, { type: 'received', client, key, kind, via: 'relay', isIntact }]
const roomIs = (at: number, state: string): Step => [
  at,
  { type: 'state', client: 'ada', of: 'room', state, error: undefined },
]

const TO_BOB = { to: 'bob' }
const UNICAST = succeeds(1, 'ada:1', 'unicast', TO_BOB)
const BROADCAST = succeeds(1, 'ada:1', 'broadcast', { members: ['bob'] })
const MAIL = succeeds(1, 'ada:1', 'mail', TO_BOB, { via: 'mailbox' })
const TO_USER = [
  ...succeeds(1, 'ada:1', 'mail', { ...TO_BOB, isToUser: true }, { id: 'id', via: 'mailbox' }),
  receives(2, 'bob', 'ada:1', 'mail'),
]
const receipts = (...states: string[]) =>
  states.map((state): Step => [3, { type: 'receipt', client: 'ada', id: 'id', state }])
/** Ada's tab `tab` starts on this device at this time, and gets these receipts at second 5. */
const tabReceipts = (at: number, device: string, ...states: string[]): Step[] => [
  [at, { type: 'started', client: 'tab', identity: 'ada', device }],
  ...states.map((state): Step => [5, { type: 'receipt', client: 'tab', id: 'id', state }]),
]
const TOPIC = [...succeeds(0, 'bob:1', 'open-topic'), ...succeeds(1, 'ada:1', 'topic')]

function brokenRules(steps: readonly Step[]): string[] {
  const all = [
    started('ada'),
    started('bob'),
    sees(0, 'ada', 'present', 'bob'),
    sees(0, 'bob', 'present', 'ada'),
    ...steps,
  ]

  const events = all
    .map(([at, event]) => ({ atMs: at * 1_000, ...event }))
    .sort((one, other) => one.atMs - other.atMs)
  return [...undelivered(events), ...violations(events)].map(({ rule }) => rule)
}

it.each<[string, string, Step[]]>([
  ['lost-message', 'an acknowledged message that never arrives', UNICAST],
  [
    'lost-message',
    'a loss long before the receiver crashes',
    [...UNICAST, ended(60, 'bob', 'killed')],
  ],
  [
    'lost-copy',
    'a copy that misses a device',
    [started('phone', 'ada'), ...TO_USER, ...receipts('delivered', 'handled')],
  ],
  [
    'lost-receipt',
    'mail that is never reported as handled',
    [...TO_USER, ...receipts('delivered')],
  ],
  ['receipt-order', 'a second outcome', receipts('delivered', 'expired')],
  ['receipt-order', 'a repeated receipt', receipts('delivered', 'delivered')],
  ['receipt-order', '`handled` without `delivered`', receipts('handled')],
  [
    'receipt-order',
    'a running tab that misses `delivered`',
    [...receipts('delivered'), ...tabReceipts(2, 'ada', 'handled')],
  ],
  [
    'receipt-order',
    '`handled` in a new tab, when only another device has had `delivered`',
    [...receipts('delivered'), ...tabReceipts(4, 'phone', 'handled')],
  ],
  [
    'receipt-order',
    '`handled` in a new tab, when the message has expired',
    [...receipts('expired'), ...tabReceipts(4, 'ada', 'handled')],
  ],
  [
    'receipt-order',
    '`handled` before `delivered` in a new tab',
    [...receipts('delivered'), ...tabReceipts(4, 'ada', 'handled', 'delivered')],
  ],
  [
    'lost-mail',
    'mail that misses a device',
    [started('phone', 'bob'), ...MAIL, receives(2, 'bob', 'ada:1', 'mail')],
  ],
  ['lost-broadcast', 'a broadcast that a member silently misses', BROADCAST],
  [
    'lost-broadcast',
    'a `missed` event long after the gap',
    [
      ...BROADCAST,
      ...succeeds(2, 'ada:2', 'broadcast', { members: [] }),
      receives(2, 'bob', 'ada:2', 'broadcast'),
      sees(60, 'bob', 'missed', 'ada'),
    ],
  ],
  ['lost-topic-message', 'a message that a subscriber silently misses', TOPIC],
  ['corrupt-message', 'damaged bytes', [...UNICAST, receives(2, 'bob', 'ada:1', 'unicast', false)]],
  [
    'duplicate-message',
    'mail that comes twice',
    [...MAIL, receives(2, 'bob', 'ada:1', 'mail'), receives(3, 'bob', 'ada:1', 'mail')],
  ],
  [
    'broadcast-in-vacuum',
    'success while offline',
    [roomIs(0, 'offline'), ...succeeds(1, 'ada:1', 'broadcast', { members: [] })],
  ],
  [
    'reordered-message',
    'a unicast that overtakes a broadcast',
    [
      ...BROADCAST,
      ...succeeds(2, 'ada:2', 'unicast', TO_BOB),
      receives(3, 'bob', 'ada:2', 'unicast'),
      receives(4, 'bob', 'ada:1', 'broadcast'),
    ],
  ],
  [
    'slow-call',
    'a call that times out after a minute',
    [calls(1, 'ada:1', 'request'), fails(61, 'timeout')],
  ],
  ['foreign-error', 'an error without a code', [calls(1, 'ada:1', 'request'), fails(2, undefined)]],
  [
    'reordered-message',
    'mail from before a reload that arrives after later mail',
    [
      ...succeeds(1, 'ada:1', 'mail', TO_BOB),
      ended(2, 'ada', 'closed'),
      [3, { type: 'started', client: 'reloaded', identity: 'ada', device: 'ada' }],
      ...succeeds(4, 'reloaded:1', 'mail', TO_BOB),
      receives(5, 'bob', 'reloaded:1', 'mail'),
      receives(6, 'bob', 'ada:1', 'mail'),
    ],
  ],
  [
    'peer-event-order',
    'an update after a leave',
    [ended(1, 'bob', 'closed'), sees(1, 'ada', 'leave', 'bob'), sees(2, 'ada', 'update', 'bob')],
  ],
  [
    'early-leave',
    'a leave at the start of an outage',
    [...outage(1, 40, 'bob'), sees(2, 'ada', 'leave', 'bob')],
  ],
  [
    'early-leave',
    'a leave of a healthy peer, seen by a client that has lost the edge',
    [...outage(1, 40, 'ada'), roomIs(1, 'offline'), sees(31, 'ada', 'leave', 'bob')],
  ],
  [
    'late-leave',
    'a grace period after close()',
    [ended(1, 'bob', 'closed'), sees(31, 'ada', 'leave', 'bob')],
  ],
  ['gave-up', 'a room that closes by itself', [roomIs(1, 'closed')]],
  [
    'failure-without-fault',
    'a failure while nothing is broken',
    [[0, { type: 'converged' }], calls(1, 'ada:1', 'request'), fails(2, 'timeout')],
  ],
  [
    'lost-edit',
    'a saved edit that is gone',
    [
      [1, { type: 'saved', client: 'ada', level: 'edge', edits: 2 }],
      [2, { type: 'content', client: 'bob', source: 'edge', edits: ['ada:1'] }],
    ],
  ],
  [
    'wrong-feed',
    'a confirmed post that is gone',
    [...succeeds(1, 'ada:1', 'post'), [2, { type: 'posts', client: 'bob', count: 0, keys: [] }]],
  ],
  [
    'wrong-feed',
    'a post that is stored twice',
    [[2, { type: 'posts', client: 'bob', count: 2, keys: ['ada:1'] }]],
  ],
  [
    'wrong-feed',
    'posts out of order',
    [[2, { type: 'posts', client: 'bob', count: 2, keys: ['ada:2', 'ada:1'] }]],
  ],
  [
    'conflicting-decision',
    'two decisions with one number',
    [
      ...succeeds(1, 'ada:1', 'vote', {}, { decision: 1 }),
      ...succeeds(1, 'bob:1', 'vote', {}, { decision: 1 }),
    ],
  ],
  [
    'name-went-back',
    'an older record after a newer one',
    [
      ...succeeds(1, 'ada:1', 'resolve', TO_BOB, { sequence: '2' }),
      ...succeeds(2, 'ada:2', 'resolve', TO_BOB, { sequence: '1' }),
    ],
  ],
])('the rule %s catches %s', (rule, _what, steps) => {
  expect(brokenRules(steps)).toEqual([rule])
})

it.each<[string, Step[]]>([
  ['a message that arrives once', [...UNICAST, receives(2, 'bob', 'ada:1', 'unicast')]],
  [
    'a message whose receiver crashes right after its acknowledgement',
    [...UNICAST, ended(1, 'bob', 'killed')],
  ],
  ['a lost broadcast that the room reports', [...BROADCAST, sees(9, 'bob', 'missed', 'ada')]],
  [
    'a lost message that the topic reports',
    [...TOPIC, [9, { type: 'topic-missed', client: 'bob' }]],
  ],
  [
    'a late timeout in a client that was frozen',
    [
      calls(1, 'ada:1', 'request'),
      fails(61, 'timeout'),
      [61, { type: 'lag', client: 'ada', ms: 50_000 }],
    ],
  ],
  [
    'a lost broadcast that the room reports as a gap in its log',
    [...BROADCAST, [9, { type: 'missed-log', client: 'bob' }]],
  ],
  [
    'a file that reaches the reloaded page',
    [
      started('bob2', 'bob'),
      calls(1, 'ada:1', 'file', TO_BOB),
      ended(2, 'bob', 'killed'),
      receives(9, 'bob2', 'ada:1', 'file'),
    ],
  ],
  [
    '`handled` alone in a tab that started after its device had `delivered`',
    [...receipts('delivered'), ...tabReceipts(4, 'ada', 'handled')],
  ],
  ['a leave after the grace period', [...outage(1, 40, 'bob'), sees(31, 'ada', 'leave', 'bob')]],
])('the checker accepts %s', (_what, steps) => {
  expect(brokenRules(steps)).toEqual([])
})
