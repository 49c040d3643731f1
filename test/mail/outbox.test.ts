// Tests when the outbox stores a message and when it sends it to a mailbox. Each message must have
// exactly one outcome.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { MAIL_REFUSALS, type MailRefusal } from '../../protocol/mail/frames.ts'
import { MAIL_BATCH_ENVELOPES_MAX, MAIL_RETRY_MAX_MS } from '../../protocol/mail/limits.ts'
import {
  MAIL_PERSIST_AFTER_MS,
  MAIL_PROOFS_MAX,
  MAIL_PUTS_MAX,
  type OutboxEffect,
  type OutboxInput,
  type OutboxItem,
  OutboxMachine,
} from '../../protocol/mail/outbox.ts'

const FAR_MS = 1e9

function item(id: string, to = 'bob', more: Partial<OutboxItem> = {}): OutboxItem {
  return { id, to, priority: 'normal', expiresAtMs: FAR_MS, ...more }
}

/**
 * Returns an outbox, and a function that dispatches an input to it and returns the effects as short
 * strings.
 */
function outbox() {
  const machine = new OutboxMachine(() => 0.5)
  const words = (effects: readonly OutboxEffect[]) => effects.map(wordsOf)
  return {
    machine,
    dispatch: (input: OutboxInput, nowMs = 0) => words(machine.receive(input, nowMs)),
  }
}

function wordsOf(effect: OutboxEffect): string {
  switch (effect.kind) {
    case 'persist':
      return `persist ${effect.ids.join(' ')}`
    case 'put':
      return `put ${[effect.id, ...effect.followers].join('+')} ${effect.envelope}`
    case 'failed':
      return `failed ${effect.id}: ${effect.why}`
    default:
      return `${effect.kind} ${effect.id}`
  }
}

describe('an outbox with a message for a mailbox', () => {
  it('stores a message, seals and sends it, and deletes it', () => {
    const { dispatch, machine } = outbox()
    expect(dispatch({ kind: 'add', item: item('a') })).toEqual(['persist a', 'seal a'])
    expect(dispatch({ kind: 'sealed', id: 'a', envelopes: 2 })).toEqual(['put a 0'])
    expect(dispatch({ kind: 'stored', id: 'a' })).toEqual(['put a 1'])
    expect(dispatch({ kind: 'stored', id: 'a' })).toEqual(['mailed a', 'forget a'])
    expect(machine.size).toBe(0)
    expect(machine.wakeAtMs).toBeUndefined()
  })

  it('resumes sending a message from before a restart, without storing it again', () => {
    const { dispatch } = outbox()
    const left = item('a', 'bob', { sealed: { envelopes: 3, stored: 1 } })
    expect(dispatch({ kind: 'add', item: left, persisted: true })).toEqual(['put a 1'])
  })

  it('fails a message when it expires, in any state', () => {
    const { dispatch, machine } = outbox()
    dispatch({ kind: 'add', item: item('a', 'bob', { expiresAtMs: 1_000 }) })
    dispatch({ kind: 'sealed', id: 'a', envelopes: 1 })
    expect(machine.wakeAtMs).toBe(1_000)
    expect(dispatch({ kind: 'wake' }, 999)).toEqual([])
    expect(dispatch({ kind: 'wake' }, 1_000)).toEqual(['failed a: timeout', 'forget a'])
    expect(dispatch({ kind: 'stored', id: 'a' }, 1_001)).toEqual([])
  })
})

describe('an outbox with a message that a link is sending', () => {
  it('does not store the message if the link delivers it quickly', () => {
    const { dispatch } = outbox()
    expect(dispatch({ kind: 'add', item: item('a'), held: true })).toEqual([])
    expect(dispatch({ kind: 'cancel', id: 'a' }, MAIL_PERSIST_AFTER_MS - 1)).toEqual(['forget a'])
  })

  it('stores a message if the link is slow, and sends it to the mailbox if the link fails', () => {
    const { dispatch, machine } = outbox()
    dispatch({ kind: 'add', item: item('a'), held: true })
    dispatch({ kind: 'add', item: item('b'), held: true })
    expect(machine.wakeAtMs).toBe(MAIL_PERSIST_AFTER_MS)
    expect(dispatch({ kind: 'wake' }, MAIL_PERSIST_AFTER_MS)).toEqual(['persist a b'])
    expect(dispatch({ kind: 'release', id: 'b' }, 500)).toEqual(['seal b'])
    expect(dispatch({ kind: 'cancel', id: 'a' }, 501)).toEqual(['forget a'])
  })
})

describe('the outbox of a page that may close at any moment', () => {
  it('immediately stores the messages that links are still sending, and stores them only once', () => {
    const { dispatch } = outbox()
    dispatch({ kind: 'add', item: item('a'), held: true })
    dispatch({ kind: 'add', item: item('b', 'carol'), held: true })
    expect(dispatch({ kind: 'ending' })).toEqual(['persist a b'])
    expect(dispatch({ kind: 'ending' })).toEqual([])
    expect(dispatch({ kind: 'wake' }, MAIL_PERSIST_AFTER_MS)).toEqual([])
  })
})

describe('an outbox with several messages', () => {
  it('keeps the order for each peer and priority, and does not delay other messages', () => {
    const { dispatch } = outbox()
    expect(dispatch({ kind: 'add', item: item('a') })).toContain('seal a')
    expect(dispatch({ kind: 'add', item: item('b') })).not.toContain('seal b')
    expect(dispatch({ kind: 'add', item: item('c', 'bob', { priority: 'high' }) })).toContain(
      'seal c',
    )
    expect(dispatch({ kind: 'add', item: item('d', 'carol') })).toContain('seal d')
    expect(dispatch({ kind: 'sealed', id: 'a', envelopes: 1 })).toEqual(['put a 0'])
    expect(dispatch({ kind: 'stored', id: 'a' })).toEqual(['mailed a', 'forget a', 'seal b'])
  })

  it('holds a message back while an earlier one is waiting to be retried', () => {
    const { dispatch, machine } = outbox()
    dispatch({ kind: 'add', item: item('a') })
    dispatch({ kind: 'sealed', id: 'a', envelopes: 1 })
    dispatch({ kind: 'add', item: item('b') })
    expect(
      dispatch({ kind: 'refused', id: 'a', reason: 'rate-limited', retryAfterMs: 5_000 }),
    ).toEqual([])
    expect(machine.wakeAtMs).toBe(5_000)
    expect(dispatch({ kind: 'wake' }, 5_000)).toEqual(['put a 0'])
  })

  it('sets no timer for a message that waits for another one, or for a free slot', () => {
    const { dispatch, machine } = outbox()
    const failsOnce = (id: string, to: string) => {
      dispatch({ kind: 'add', item: item(id, to) })
      dispatch({ kind: 'sealed', id, envelopes: 1 })
      dispatch({ kind: 'refused', id, reason: 'internal', retryAfterMs: 0 })
    }
    dispatch({ kind: 'add', item: item('a'), held: true })
    failsOnce('b', 'bob')
    expect(machine.wakeAtMs).toBeLessThan(FAR_MS)
    // a was added before b.
    expect(dispatch({ kind: 'release', id: 'a' })).toEqual(['persist a', 'seal a'])
    expect(machine.wakeAtMs).toBe(FAR_MS)
    for (let i = 0; i < MAIL_PUTS_MAX - 2; i++)
      dispatch({ kind: 'add', item: item(`${i}`, `peer ${i}`) })
    failsOnce('c', 'carol')
    expect(machine.wakeAtMs).toBeLessThan(FAR_MS)
    dispatch({ kind: 'add', item: item('d', 'dave') })
    expect(machine.wakeAtMs).toBe(FAR_MS)
  })

  it('sends a limited number of messages at once', () => {
    const { dispatch } = outbox()
    let sealing = 0
    for (let i = 0; i < 2 * MAIL_PUTS_MAX; i++)
      sealing += dispatch({ kind: 'add', item: item(`m${i}`, `peer ${i}`) }).filter((word) =>
        word.startsWith('seal'),
      ).length
    expect(sealing).toBe(MAIL_PUTS_MAX)
  })
})

describe('an outbox with a burst of messages', () => {
  /** Returns an outbox that has just mailed one message, while the others were queued behind it. */
  function afterFirst(ids: readonly string[], more: Record<string, Partial<OutboxItem>> = {}) {
    const { dispatch } = outbox()
    for (const id of ['first', ...ids]) dispatch({ kind: 'add', item: item(id, 'bob', more[id]) })
    expect(dispatch({ kind: 'sealed', id: 'first', envelopes: 1 })).toEqual(['put first 0'])
    expect(dispatch({ kind: 'stored', id: 'first' })).toContain(`seal ${ids[0]}`)
    const seal = (sealed: readonly string[], envelopes = 1) =>
      sealed.flatMap((id) => dispatch({ kind: 'sealed', id, envelopes }))
    const store = (stored: readonly string[]) =>
      stored.flatMap((id) => dispatch({ kind: 'stored', id }))
    return { dispatch, seal, store }
  }

  it('sends the queued messages in one request, without waiting for those that are added later', () => {
    const { dispatch, seal } = afterFirst(['a', 'b', 'c'])
    dispatch({ kind: 'add', item: item('late') })
    expect(seal(['a', 'b', 'c'])).toEqual(['seal b', 'seal c', 'put a+b+c 0'])
  })

  it('limits the size of a batch', () => {
    const ids = Array.from({ length: MAIL_BATCH_ENVELOPES_MAX + 1 }, (_, i) => `${i}`)
    const batch = ids.slice(0, -1)
    expect(afterFirst(ids).seal(batch).at(-1)).toBe(`put ${batch.join('+')} 0`)
  })

  it.each([
    ['cannot be encrypted yet', {}, { kind: 'unsealed', id: 'b', why: 'later' }],
    ['is a receipt', { b: { isReceipt: true } }, { kind: 'sealed', id: 'a', envelopes: 1 }],
  ] as const)('ends a batch before a message that %s', (_, more, last) => {
    const { dispatch, seal } = afterFirst(['a', 'b', 'c'], more)
    if (last.id === 'b') seal(['a'])
    expect(dispatch(last)).toEqual(['put a 0'])
  })

  it('sends the rest of a partly stored batch again, once the request has ended', () => {
    const { dispatch, seal, store } = afterFirst(['a', 'b', 'c'])
    seal(['a', 'b', 'c'])
    expect(store(['a'])).toEqual(['mailed a', 'forget a'])
    expect(dispatch({ kind: 'putEnded', envelope: 0, followers: ['b', 'c'] })).toEqual([
      'put b+c 0',
    ])
  })

  it('fails only the first message of a refused batch', () => {
    const { dispatch, seal } = afterFirst(['a', 'b', 'c'])
    seal(['a', 'b', 'c'])
    const refusal = { kind: 'refused', id: 'a', reason: 'over-quota', retryAfterMs: 0 } as const
    expect(dispatch(refusal)).toEqual(['failed a: full', 'forget a'])
    expect(dispatch({ kind: 'putEnded', envelope: 0, followers: ['b', 'c'] })).toEqual([
      'put b+c 0',
    ])
  })

  it('starts no second request when the first message of a batch is cancelled', () => {
    const { dispatch, seal } = afterFirst(['a', 'b'])
    seal(['a', 'b'])
    expect(dispatch({ kind: 'cancel', id: 'a' })).toEqual(['forget a'])
  })

  it("sends one batch to each of the peer's devices", () => {
    const { dispatch, seal, store } = afterFirst(['a', 'b'])
    seal(['a', 'b'], 2)
    expect(store(['a', 'b'])).toEqual(['put a+b 1'])
    expect(dispatch({ kind: 'putEnded', envelope: 0, followers: ['b'] })).toEqual([])
    expect(store(['a', 'b'])).toEqual(['mailed a', 'forget a', 'mailed b', 'forget b'])
  })
})

describe('an outbox whose messages are refused', () => {
  const refused = (reason: MailRefusal | 'unreachable') => {
    const { dispatch, machine } = outbox()
    dispatch({ kind: 'add', item: item('a') })
    dispatch({ kind: 'sealed', id: 'a', envelopes: 1 })
    const words = dispatch({ kind: 'refused', id: 'a', reason, retryAfterMs: 0 })
    return { words, left: machine.size }
  }

  it.each(['unreachable', 'rate-limited', 'internal'] as const)(
    'waits before retrying after the error %s',
    (reason) => {
      expect(refused(reason)).toEqual({ words: [], left: 1 })
    },
  )
  it.each(['bad-access', 'bad-proof-of-work', 'stale-proof-of-work'] as const)(
    'retries with a new proof after the error %s',
    (reason) => {
      expect(refused(reason)).toEqual({ words: ['put a 0'], left: 1 })
    },
  )
  it.each([
    ['no-such-mailbox', 'no-mailbox'],
    ['over-quota', 'full'],
    ['quota', 'quota'],
    ['blocked', 'refused'],
    ['malformed', 'refused'],
    ['too-large', 'refused'],
  ] as const)('reacts to %s by failing the message as %s', (reason, why) => {
    expect(refused(reason)).toEqual({ words: [`failed a: ${why}`, 'forget a'], left: 0 })
  })

  it('retries receipts that were refused because the edge exceeded its quota', () => {
    const { dispatch } = outbox()
    dispatch({ kind: 'add', item: item('a', 'bob', { isReceipt: true }) })
    dispatch({ kind: 'sealed', id: 'a', envelopes: 1 })
    expect(dispatch({ kind: 'refused', id: 'a', reason: 'quota', retryAfterMs: 0 })).toEqual([])
    expect(dispatch({ kind: 'wake' }, MAIL_RETRY_MAX_MS)).toEqual(['put a 0'])
  })

  it('waits for the retry delay that the edge requests, up to a maximum', () => {
    const { dispatch, machine } = outbox()
    dispatch({ kind: 'add', item: item('a') })
    dispatch({ kind: 'sealed', id: 'a', envelopes: 1 })
    dispatch({ kind: 'refused', id: 'a', reason: 'rate-limited', retryAfterMs: 1e300 })
    expect(machine.wakeAtMs).toBe(MAIL_RETRY_MAX_MS)
    expect(dispatch({ kind: 'wake' }, MAIL_RETRY_MAX_MS)).toEqual(['put a 0'])
  })

  it('fails a message after several of its proofs were refused', () => {
    const { dispatch } = outbox()
    dispatch({ kind: 'add', item: item('a') })
    dispatch({ kind: 'sealed', id: 'a', envelopes: 1 })
    let words: string[] = []
    for (let i = 0; i < MAIL_PROOFS_MAX; i++)
      words = dispatch({ kind: 'refused', id: 'a', reason: 'bad-access', retryAfterMs: 0 })
    expect(words).toEqual(['failed a: refused', 'forget a'])
  })

  it('retries as soon as the network changes if the edge was unreachable', () => {
    const { dispatch } = outbox()
    dispatch({ kind: 'add', item: item('a') })
    dispatch({ kind: 'sealed', id: 'a', envelopes: 1 })
    dispatch({ kind: 'refused', id: 'a', reason: 'unreachable', retryAfterMs: 0 })
    expect(dispatch({ kind: 'networkChanged' }, 1)).toEqual(['put a 0'])
  })
})

const IDS = ['a', 'b', 'c', 'd', 'e']
const id = fc.constantFrom(...IDS)
const REASONS = [...MAIL_REFUSALS, 'unreachable' as const]
const anyInput: fc.Arbitrary<OutboxInput> = fc.oneof(
  fc.record({
    kind: fc.constant('add' as const),
    item: fc.record({
      id,
      to: fc.constantFrom('bob', 'carol'),
      priority: fc.constantFrom('high' as const, 'normal' as const),
      expiresAtMs: fc.integer({ min: 1, max: 20_000 }),
    }),
    held: fc.boolean(),
  }),
  fc.record({
    kind: fc.constantFrom('release' as const, 'cancel' as const, 'stored' as const),
    id,
  }),
  fc.record({
    kind: fc.constant('sealed' as const),
    id,
    envelopes: fc.integer({ min: 1, max: 3 }),
  }),
  fc.record({
    kind: fc.constant('unsealed' as const),
    id,
    why: fc.constantFrom(
      'no-mailbox' as const,
      'refused' as const,
      'later' as const,
      'broken' as const,
    ),
  }),
  fc.record({
    kind: fc.constant('refused' as const),
    id,
    reason: fc.constantFrom(...REASONS),
    retryAfterMs: fc.integer({ min: 0, max: 10_000 }),
  }),
  fc.record({
    kind: fc.constant('putEnded' as const),
    envelope: fc.nat(2),
    followers: fc.array(id),
  }),
  fc.constantFrom({ kind: 'wake' as const }, { kind: 'networkChanged' as const }),
)

describe('an outbox under random events', () => {
  it('finishes and deletes each message exactly once, within a bounded time', () => {
    fc.assert(
      fc.property(
        fc.array(fc.tuple(anyInput, fc.integer({ min: 0, max: 2_000 })), { maxLength: 60 }),
        (steps) => {
          const machine = new OutboxMachine(() => 0.5)
          const open = new Set<string>()
          let nowMs = 0
          const heed = (effects: readonly OutboxEffect[]) => {
            for (const effect of effects) {
              if (effect.kind === 'persist') for (const id of effect.ids) expect(open).toContain(id)
              else expect(open).toContain(effect.id)
              if (effect.kind === 'forget') open.delete(effect.id)
            }
          }
          for (const [input, ms] of steps) {
            nowMs += ms
            if (input.kind === 'add') open.add(input.item.id)
            heed(machine.receive(input, nowMs))
          }
          // No more responses arrive. Timeouts alone must finish all messages, within a limited
          // number of wake-ups.
          for (let wakes = 0; machine.wakeAtMs !== undefined; wakes++) {
            expect(wakes).toBeLessThan(200)
            nowMs = Math.max(nowMs, machine.wakeAtMs)
            heed(machine.receive({ kind: 'wake' }, nowMs))
          }
          expect(open.size).toBe(0)
          expect(machine.size).toBe(0)
        },
      ),
    )
  })
})
