// Runs a full-size `npx waypost drill` against a real edge.

import { expect, it } from 'vitest'
import { ADMIN_TOKEN, runCli } from '../../../support/servers/cli.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

it('the restore drill recovers an identical copy of 10,000 messages and records', {
  timeout: 600_000,
}, async () => {
  const edge = await LocalEdge.start({ vars: { ADMIN_TOKEN }, onLog: () => {} })
  try {
    const { code, output } = await runCli(['drill', edge.url])
    expect(output).toContain('5,000 messages and 5,000 records')
    expect(output).toMatch(/The drill passed in [\d.]+ s: the restored network is identical/)
    expect(code).toBe(0)
  } finally {
    await edge.stop()
  }
})
