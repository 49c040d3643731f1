// Tests requests whose bodies arrive slowly or never, and what /health says about shedding.

import { createExecutionContext } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { IN_FLIGHT_MAX } from '../../../protocol/core/edge/rate-limit/load-shedder.ts'
import worker from '../../../workers/index.ts'
import { shedder } from '../../../workers/rate-limit/load-shedding.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { newAddress, openRoomSocket, requestRoute } from '../admission/gate-requests.edge.ts'

/** Rate limits only slow this attack down, so the tests do without them. */
const UNLIMITED = {
  RATE_ADDRESS_PER_SECOND: 0,
  TEST_RATE_NETWORK_PER_SECOND: 0,
  OVERLOAD_REQUESTS_PER_SECOND: 0,
}
/** This fraction of the real limit takes fewer requests to fill. */
const SLOTS = IN_FLIGHT_MAX / 32

afterEach(() => vi.restoreAllMocks())

function limitSlots(slots: number) {
  const enter = shedder.inFlight.enterOrWaitMs.bind(shedder.inFlight)
  return vi
    .spyOn(shedder.inFlight, 'enterOrWaitMs')
    .mockImplementation((priority, isSlow, nowMs) => enter(priority, isSlow, nowMs, slots))
}

/** Begins a request for a pass, whose body ends only when `finish` is called. */
function beginRequest(from: string) {
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>()
  const answer = requestRoute('/v1/passes', { from, method: 'POST', body: readable })
  const finish = async () => {
    await writable.close().catch(() => 'the edge has already refused the request')
    return answer
  }

  onTestFinished(async () => {
    await finish()
  })
  return { answer, finish }
}

async function health() {
  const { status, text } = await requestRoute('/health')
  return { http: status, ...JSON.parse(text) }
}

it('lets others join while one address leaves its requests unfinished', () =>
  deployedWith(UNLIMITED, async () => {
    const entered = limitSlots(SLOTS)
    const attacker = newAddress()
    const attack = Array.from({ length: SLOTS + 8 }, () => beginRequest(attacker))
    await expect.poll(() => entered.mock.calls.length).toBeGreaterThanOrEqual(attack.length)

    const socket = await openRoomSocket('calm', { 'CF-Connecting-IP': newAddress() })
    expect((await socket.next('welcome')).kind).toBe('welcome')

    const refused = await Promise.race(attack.map(({ answer }) => answer))
    expect(refused.code).toBe('rate-limited')
    expect(await health()).toMatchObject({
      http: 200,
      shedding: expect.stringContaining('unfinished'),
    })

    // A prompt request from the attacker's own address still reaches its handler.
    expect((await beginRequest(attacker).finish()).status).toBe(400)
  }))

it('does not take a body that breaks off for a failure of its own', async () => {
  const body = new ReadableStream({ pull: (stream) => stream.error(new Error('connection lost')) })
  const request = new Request('https://edge.example/v1/passes', { method: 'POST', body })

  const response = await worker.fetch(request, env as never, createExecutionContext())

  expect(response.status).toBe(400)
})

it('answers /health with 503 while it refuses requests for lack of capacity', async () => {
  const entered = limitSlots(0)
  expect((await requestRoute('/v1/bootstrap')).code).toBe('overloaded')
  entered.mockRestore()

  expect(await health()).toMatchObject({ http: 503, status: 'overloaded' })

  freezeClock(Date.now() + 60_000)
  expect(await health()).toMatchObject({ http: 200, status: 'ok' })
})
