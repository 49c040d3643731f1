// A process that holds some members of a room for scaling.ts, which tells it when to add one and
// which message to wait for.

import { performance } from 'node:perf_hooks'
import type { ReadyRoom } from '../client/index.ts'
import { sleep, systemMs } from './benchmark.ts'
import type { CrowdRequest } from './scaling.ts'
import { Visitor } from './visitors.ts'

const JOIN_MS_MAX = 120_000
/**
 * This process counts as idle when its event loop is busy for less than this share of a short
 * pause.
 */
const IDLE_UTILIZATION = 0.5
const IDLE_CHECK_MS = 10
const IDLE_CHECKS_MAX = 200

const [port, room = ''] = process.argv.slice(2)
const members: ReadyRoom[] = []
const deliveries = new Map<string, { receivers: number } & PromiseWithResolvers<number>>()

function deliveryOf(text: string) {
  if (!deliveries.has(text)) {
    deliveries.set(text, { receivers: 0, ...Promise.withResolvers<number>() })
  }

  return deliveries.get(text)!
}

async function addMember(): Promise<void> {
  const visitor = new Visitor()
  const waypost = await visitor.connect(Number(port), {})
  const presence = { name: `Member ${members.length}` }
  const joined = await visitor.does(
    () => waypost.room(room, { presence, timeoutMs: JOIN_MS_MAX }).ready,
  )
  members.push(joined)
  joined.channel<string>('chat').on('message', (text) => {
    const delivery = deliveryOf(text)
    if (++delivery.receivers === members.length) {
      delivery.resolve(systemMs())
    }
  })

  joined.on('state', (state) => {
    console.error(`A member's room became ${state}, so the results would be invalid.`)
    process.exit(1)
  })
}

/**
 * Waits until the members have reacted to the last join. They share one thread, so joining faster
 * than that would make their timeouts expire, which would not happen on separate devices.
 */
async function idle(): Promise<void> {
  for (let checks = 0; checks < IDLE_CHECKS_MAX; checks++) {
    const before = performance.eventLoopUtilization()
    await sleep(IDLE_CHECK_MS)

    if (performance.eventLoopUtilization(before).utilization < IDLE_UTILIZATION) {
      return
    }
  }
}

function fulfil(request: CrowdRequest): Promise<number> {
  if (request.kind === 'receive') {
    return deliveryOf(request.text).promise
  }

  if (request.kind === 'greet') {
    return members[0]!.channel('chat').send('Welcome!').then(systemMs)
  }

  return (request.kind === 'join' ? addMember() : idle()).then(systemMs)
}

process.once('disconnect', () => process.exit())
process.on('message', async (request: CrowdRequest) => process.send?.(await fulfil(request)))
process.send?.('started')
