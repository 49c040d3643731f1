// Tests the DAG with a thousand vertices at once, with real clients and an edge in workerd.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { openDag } from '../../../client/features/dag/index.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { agree, countVertices, openAll, orderOf, SEATS } from './seats.ts'

/**
 * For tests that sign and verify thousands of vertices, which takes minutes on a loaded machine.
 */
const heavy = { timeout: 400_000 }

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: '*' } })
})
afterAll(() => edge.stop())

it(
  'exchanges 1,000 vertices without a quorum, and then finalises them with one decision',
  heavy,
  async () => {
    const { name, clients, agreements } = await agree(4, edge.url)
    await Promise.all([agreements[2].close(), agreements[3].close(), clients[3].close()])
    const roomOfThird = await clients[2].room(name).ready

    // The proposals wait for longer than the test, so only the member that arrives last makes one.
    const dags = await Promise.all(
      agreements
        .slice(0, 2)
        .map((each) => openDag(each, 'seats', { ...SEATS, batchMs: 3_600_000 }).ready),
    )

    const counts = dags.map(countVertices)
    const startMs = performance.now()
    const appends = Array.from({ length: 1_000 }, (_, at) =>
      dags[at % 2]?.append(`${at}A`, { timeoutMs: 390_000 }),
    )

    for (const count of counts) {
      await expect.poll(count, { timeout: 300_000 }).toBe(1_000)
    }

    const exchangedMs = performance.now()
    const third = openDag(openAgreement(roomOfThird), 'seats', SEATS)
    const countOfThird = countVertices(third)
    await expect
      .poll(() => Math.max(countOfThird(), third.data.size), { timeout: 300_000 })
      .toBe(1_000)
    const heldMs = performance.now()
    const finals = await Promise.all(appends)
    console.log(`decided ${Math.round(performance.now() - heldMs)} ms after a quorum held them`)
    console.log(
      `exchanged in ${Math.round(exchangedMs - startMs)} ms; proof of ${finals[0]?.proof?.length} bytes`,
    )
    expect(new Set(finals.map((vertex) => vertex?.checkpoint))).toEqual(new Set([1]))
    await expect.poll(() => third.data.size).toBe(1_000)
  },
)

it(
  'keeps up with a burst of 1,000 vertices from four members, with default settings',
  heavy,
  async () => {
    const dags = await openAll((await agree(4, edge.url)).agreements)
    const startMs = performance.now()
    const finals = await Promise.all(
      Array.from({ length: 1_000 }, (_, at) =>
        dags[at % 4]?.append(`${at}A`, { timeoutMs: 390_000 }),
      ),
    )

    console.log(
      `final after ${Math.round(performance.now() - startMs)} ms and ${finals.at(-1)?.checkpoint} decisions`,
    )

    for (const dag of dags) {
      await expect.poll(() => dag.data.size).toBe(1_000)
    }

    for (const dag of dags) {
      expect(orderOf(dag)).toEqual(orderOf(dags[0]))
    }
  },
)
