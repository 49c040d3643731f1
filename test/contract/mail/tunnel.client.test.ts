// Tests mail behind a proxy that refuses every WebSocket upgrade.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { HttpOnlyProxy } from '../../support/network/http-only-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('mail arrives through a proxy that blocks WebSockets', async () => {
  const edge = await LocalEdge.start()
  const proxy = await HttpOnlyProxy.before(edge.port)
  const directory = mkdtempSync(join(tmpdir(), 'waypost-tunnel-'))
  onTestFinished(async () => {
    proxy.close()
    await edge.stop()
    rmSync(directory, { recursive: true, force: true })
  })

  const open = (identity: string) => openClient(proxy.url, { identity, directory })
  const [alice, bob] = [await open('alice'), await open('bob')]
  await expect.poll(() => reportOf(bob).mail?.state).toBe('open')
  await bob.close()
  expect((await alice.channel('chat').send('hello', { to: bob.id })).via).toBe('mailbox')

  const again = await open('bob')
  expect(await new Promise((resolve) => again.channel('chat').on('message', resolve))).toBe('hello')
  expect(again.status().transport).toBe('http')
})
