// Tests the join that the Worker rehearses at startup. The Worker ignores a failed rehearsal, so nothing else would notice if the code of
// a join started to use something that workerd forbids in global scope.

import { expect, it, onTestFinished } from 'vitest'
import { ADMIN_TOKEN } from '../support/cloud-edge.ts'
import { LocalEdge } from '../support/local-edge.ts'

it('the rehearsed join reaches its room in global scope, without calling the hook or changing the metrics', {
  tags: ['slow'],
}, async () => {
  const edge = await LocalEdge.start({
    entry: 'test/project/warm-up-worker.edge.ts',
    vars: { ADMIN_TOKEN },
  })
  onTestFinished(() => edge.stop())
  expect(await (await fetch(`${edge.url}/rehearsal`)).json()).toEqual({
    status: 204,
    hookCalls: 0,
    startupMs: 0,
    counts: {},
  })
  const metrics = await (
    await fetch(`${edge.url}/metrics`, { headers: { Authorization: `Bearer ${ADMIN_TOKEN}` } })
  ).text()
  expect(metrics).toMatch(/^waypost_passes_issued_total\S* 0$/m)
  expect(metrics).not.toContain('/v1/rooms')
  expect(metrics).toMatch(/class="SignalingRoom",outcome="succeeded"\S* 0$/m)
})
