// Tests the DAG with thousands of appends at once, with real clients and an edge in workerd.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { agree, countVertices, finalsOf, openAll, orderOf } from './seats.ts'

const BURST = 4_000

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: '*' } })
})
afterAll(() => edge.stop())

it('exchanges a burst without a quorum, and finalises it once there is one', async () => {
  const { agreements } = await agree(4, edge.url)
  const dags = (await openAll(agreements.slice(0, 2))).slice(0, 2)
  const counts = dags.map(countVertices)
  const appends = Array.from({ length: BURST }, (_, at) =>
    dags[at % 2]?.append(`${at}A`, { timeoutMs: 60_000 }),
  )
  await expect.poll(() => counts.map((count) => count())).toEqual([BURST, BURST])

  const [third] = await openAll(agreements.slice(2, 3))

  await Promise.all(appends)
  await expect.poll(() => third.data.size).toBe(BURST)
})

it('orders a burst from four members with a few signatures', async () => {
  const dags = await openAll((await agree(4, edge.url)).agreements)

  await Promise.all(Array.from({ length: BURST }, (_, at) => dags[at % 4]?.append(`${at}A`)))

  for (const dag of dags) {
    await expect.poll(() => dag.data.size).toBe(BURST)
    expect(orderOf(dag)).toEqual(orderOf(dags[0]))
  }

  expect(new Set(finalsOf(dags[0]).map(({ vertexId }) => vertexId)).size).toBe(8)
})
