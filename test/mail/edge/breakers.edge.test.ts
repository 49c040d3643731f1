// Tests the circuit breakers for mailbox objects that fail or hang, and load shedding while the
// edge is busy.

import { evictDurableObject, runInDurableObject } from 'cloudflare:test'
import { describe, expect, it, vi } from 'vitest'
import { RelayMailbox } from '../../../durable-objects/mail/relay-mailbox.ts'
import {
  CALL_TIMEOUT_MS,
  OBJECT_CALLS_MIN,
} from '../../../protocol/core/edge/circuit-breaker/circuit-breaker.ts'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import { shedder } from '../../../workers/rate-limit/load-shedding.ts'
import { Metrics } from '../../support/edge/metrics.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { newOwner } from '../support/participants.ts'
import { allows, asOwner } from './http.edge.ts'
import { mailboxObject } from './mailbox-objects.edge.ts'

const reads = (owner: Awaited<ReturnType<typeof newOwner>>) => asOwner(owner, '/messages')

/**
 * Returns the owner of an open mailbox. If `broken`, the mailbox has lost its table of envelopes.
 */
async function mailbox(broken = false) {
  const owner = await newOwner()
  await allows(owner)

  if (!broken) {
    return owner
  }

  await runInDurableObject(mailboxObject(owner.id), (_, { storage }) =>
    storage.sql.exec('ALTER TABLE envelopes RENAME TO lost'),
  )

  // The object must be evicted, because a running mailbox knows that it is empty and would not read
  // the missing table.
  await evictDurableObject(mailboxObject(owner.id))
  return owner
}

describe('the circuit breaker for mailboxes', () => {
  it('pauses calls to the failing mailbox only, and probes it until it recovers', async () => {
    const clock = freezeClock()
    const [bad, good] = [await mailbox(true), await mailbox()]

    for (let i = 0; i < OBJECT_CALLS_MIN; i++) {
      expect((await reads(bad)).body.error.code).toBe('internal')
    }

    const { status, headers, body } = await reads(bad)
    expect([status, body.error.code]).toEqual([503, 'unavailable'])
    expect(body.error.retryAfterMs).toBeGreaterThan(0)
    expect(Number(headers.get('Retry-After'))).toBe(
      Math.ceil((body.error.retryAfterMs ?? 0) / 1_000),
    )

    for (let i = 0; i < 30; i++) {
      expect((await reads(good)).status).toBe(200)
    }

    const metrics = await Metrics.read()
    expect(metrics.value('waypost_failing_objects', { class: 'RelayMailbox', state: 'open' })).toBe(
      1,
    )
    expect(metrics.value('waypost_breaker_state', { class: 'RelayMailbox', state: 'closed' })).toBe(
      1,
    )
    const calls = (outcome: string) =>
      metrics.value('waypost_object_calls_total', { class: 'RelayMailbox', outcome })
    expect([calls('failed'), calls('open-object'), calls('open-class')]).toEqual([
      OBJECT_CALLS_MIN,
      1,
      0,
    ])

    await runInDurableObject(mailboxObject(bad.id), (_, { storage }) =>
      storage.sql.exec('ALTER TABLE lost RENAME TO envelopes'),
    )
    const well = async () => expect((await reads(bad)).status).toBe(200)
    clock.advance(body.error.retryAfterMs ?? 0)
    await well()
    await well()
    const after = await Metrics.read()
    expect(after.value('waypost_failing_objects', { class: 'RelayMailbox', state: 'open' })).toBe(0)
  })

  it('times out a call that hangs, and tells the client when to retry', async () => {
    const owner = await mailbox()
    const hanging = vi
      .spyOn(RelayMailbox.prototype, 'read')
      .mockImplementation(() => new Promise(() => {}) as never)
    const began = Date.now()
    const { status, body } = await reads(owner)
    hanging.mockRestore()
    expect([status, body.error.code]).toEqual([503, 'unavailable'])
    expect(Date.now() - began).toBeGreaterThanOrEqual(CALL_TIMEOUT_MS - 100)
    expect((await Metrics.read()).value('waypost_object_calls_total', { outcome: 'timeout' })).toBe(
      1,
    )
  })

  it("does not blame a mailbox for the failure of one caller's service object", async () => {
    freezeClock()
    const owner = await mailbox()
    const brokenObject = { run: () => Promise.reject(new Error('damaged')) }
    const env = { SERVICE_OBJECTS: { getByName: () => brokenObject } }
    const failing = vi
      .spyOn(RelayMailbox.prototype, 'read')
      .mockImplementation(
        () => serviceClient<{ draw(): void }>(env, 'allowance', '7').draw() as never,
      )

    for (let i = 0; i < 3 * OBJECT_CALLS_MIN; i++) {
      expect((await reads(owner)).body.error.code).toBe('internal')
    }

    failing.mockRestore()
    expect((await reads(owner)).status).toBe(200)
  })

  it('does not count errors caused by invalid arguments as failures', async () => {
    const owner = await mailbox()
    const refusing = vi.spyOn(RelayMailbox.prototype, 'read').mockImplementation(() => {
      throw new RangeError('what was asked is out of range')
    })

    for (let i = 0; i < 3 * OBJECT_CALLS_MIN; i++) {
      expect((await reads(owner)).body.error.code).toBe('internal')
    }

    refusing.mockRestore()
    expect((await reads(owner)).status).toBe(200)
  })
})

describe('load shedding', () => {
  it('refuses reads before it refuses writes, and never refuses critical requests', async () => {
    const owner = await mailbox()
    const before = await Metrics.read()
    let release = () => {}
    const held = new Promise<void>((resolve) => {
      release = resolve
    })
    const waiting = vi
      .spyOn(RelayMailbox.prototype, 'read')
      .mockImplementation(
        () => held.then(() => ({ envelopes: [], cursor: new Uint8Array(), more: false })) as never,
      )

    // Lowers the limit of requests in flight from 1,024 to 15.
    const enter = shedder.inFlight.enterOrWaitMs.bind(shedder.inFlight)
    const lowered = vi
      .spyOn(shedder.inFlight, 'enterOrWaitMs')
      .mockImplementation((priority, isSlow, nowMs) => enter(priority, isSlow, nowMs, 15))
    const reading = Array.from({ length: 30 }, () => reads(owner))
    const shed = await Promise.race(reading)
    expect([shed.status, shed.body.error]).toMatchObject([
      503,
      { code: 'overloaded', retryAfterMs: 5_000 },
    ])
    expect((await fetchEdge('/v1/bootstrap')).body.error.code).toBe('overloaded')

    // Part of the capacity is reserved for writes, and critical requests have no limit.
    expect((await fetchEdge('/v1/passes', { method: 'POST' })).body.error.code).not.toBe(
      'overloaded',
    )

    for (let i = 0; i < 20; i++) {
      expect((await fetchEdge('/health')).body.status).toBe('overloaded')
    }

    release()
    const ends = (await Promise.all(reading)).map(({ status }) => status)
    expect(ends.filter((status) => status === 200).length).toBeGreaterThanOrEqual(7)
    expect(ends.filter((status) => status === 503).length).toBeGreaterThanOrEqual(15)
    lowered.mockRestore()
    waiting.mockRestore()
    const after = await Metrics.read()
    const grown = (priority: string) =>
      after.value('waypost_shed_total', { priority }) -
      before.value('waypost_shed_total', { priority })
    expect(grown('low')).toBeGreaterThanOrEqual(16)
    expect([grown('critical'), grown('high'), grown('normal')]).toEqual([0, 0, 0])
    expect(after.value('waypost_http_requests_in_flight')).toBe(1)
    expect((await fetchEdge('/v1/bootstrap')).status).toBe(200)
  })
})
