// Tests the join that the Worker rehearses at startup. The Worker only logs a failed rehearsal, so
// no other test would notice if the code of a join started to use something that workerd forbids in
// global scope.

import { expect, it, onTestFinished } from 'vitest'
import { ADMIN_TOKEN } from '../../support/servers/cloud-edge.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('an edge rehearses a join only at startup, without calling the hook or changing the metrics, and logs a failure', async () => {
  let log = ''
  const edge = await LocalEdge.start({
    entry: 'test/project/package/warm-up-worker.edge.ts',
    vars: { ADMIN_TOKEN },
    onLog: (text) => {
      log += text
    },
  })

  onTestFinished(() => edge.stop())
  expect(await (await fetch(`${edge.url}/rehearsal`)).json()).toEqual({
    atStartup: [204],
    inRequest: [],
    hookCalls: 0,
    counts: {},
  })

  await expect.poll(() => log).toMatch(/rehearsing a join at startup.*refuse/)
  const metrics = await (
    await fetch(`${edge.url}/metrics`, { headers: { Authorization: `Bearer ${ADMIN_TOKEN}` } })
  ).text()
  expect(metrics).toMatch(/^waypost_passes_issued_total\S* 0$/m)
  expect(metrics).not.toContain('/v1/rooms')
  expect(metrics).toMatch(/class="SignalingRoom",outcome="succeeded"\S* 0$/m)
})
