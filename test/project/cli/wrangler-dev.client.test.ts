// Runs `npx wrangler dev` in a clean checkout, which links to our node_modules.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { root } from '../../../scripts/paths.ts'
import { trackedFiles } from '../../../scripts/repository/repository-files.ts'
import { openClient } from '../../support/clients/clients.ts'
import { freePort } from '../../support/servers/local-edge.ts'

/** wrangler first builds the edge. */
const START_TIMEOUT_MS = 90_000

async function startWranglerDev(): Promise<string> {
  const checkout = mkdtempSync(join(tmpdir(), 'waypost-checkout-'))
  for (const path of trackedFiles().filter((each) => !/^(docs|test)\//.test(each))) {
    cpSync(join(root, path), join(checkout, path))
  }

  symlinkSync(join(root, 'node_modules'), join(checkout, 'node_modules'), 'junction')

  const [port, inspectorPort] = [await freePort(), await freePort()]
  const wrangler = join('node_modules', 'wrangler', 'bin', 'wrangler.js')
  const args = [wrangler, 'dev', '--port', `${port}`, '--inspector-port', `${inspectorPort}`]
  const env = {
    ...process.env,
    HOME: checkout,
    WRANGLER_LOG: 'log',
    // These keep npm and wrangler off the internet.
    npm_config_update_notifier: 'false',
    CLOUDFLARE_CF_FETCH_ENABLED: 'false',
    WRANGLER_HIDE_BANNER: 'true',
    WRANGLER_SEND_METRICS: 'false',
  }

  const child = spawn(process.execPath, args, { cwd: checkout, env })
  const closed = once(child, 'close')
  onTestFinished(async () => {
    child.kill()
    await closed
    rmSync(checkout, { recursive: true, force: true })
  })

  let output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (text) => {
      output += text
    })
  }

  await expect.poll(() => output, { timeout: START_TIMEOUT_MS }).toContain('Ready on')
  return `http://localhost:${port}`
}

it('is healthy, serves the dashboard, and carries a message between two clients', async () => {
  const url = await startWranglerDev()
  expect(await (await fetch(`${url}/health`)).json()).toMatchObject({ status: 'ok' })
  expect(await (await fetch(url)).text()).toContain('<title>')

  const [ada, bob] = [await openClient(url), await openClient(url)]
  const received: unknown[] = []
  const bobsRoom = await bob.room('lobby').ready
  bobsRoom.channel('chat').on('message', (message) => received.push(message))

  await (await ada.room('lobby').ready).channel('chat').send('hello', { to: bob.id })
  await expect.poll(() => received).toEqual(['hello'])
})
