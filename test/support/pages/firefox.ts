// A headless Firefox without a driver. Its page fetches scripts over HTTP, and posts their results.

import { spawn } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import type { ScriptedPage } from './page-script.ts'

export const FIREFOX = process.env.WAYPOST_FIREFOX ?? 'firefox-esr'

const PREFERENCES = {
  'media.navigator.streams.fake': true,
  'media.navigator.permission.disabled': true,
  'media.autoplay.default': 0,
  'media.peerconnection.ice.loopback': true,
  'media.peerconnection.ice.obfuscate_host_addresses': false,
  // Configuring a nonexistent proxy stops Firefox's background requests from leaving this machine.
  // Loopback traffic bypasses it.
  'network.proxy.type': 1,
  'network.proxy.socks': '127.0.0.1',
  'network.proxy.socks_port': 9,
  'network.proxy.failover_direct': false,
  'network.proxy.allow_bypass': false,
}

const PAGE = `<!doctype html><meta charset="utf-8"><body><script type="module">
import * as sdk from './waypost.js'
globalThis.sdk = sdk
for (let result = {}; ; ) {
  const script = await (await fetch('/', { method: 'POST', body: JSON.stringify(result) })).text()
  try { result = { value: await (0, eval)(script) } } catch (error) { result = { error: String(error) } }
}
</script>`

/**
 * Opens a page in Firefox that loads the published client from `sdkUrl`. The page runs one script
 * at a time.
 */
export async function firefoxPage(
  sdkUrl: string,
): Promise<ScriptedPage & { close(): Promise<void> }> {
  const events = new EventEmitter()
  const nextResult = () => once(events, 'result', { signal: AbortSignal.timeout(90_000) })
  let waiting: ServerResponse | undefined
  const server = createServer(async (request, response) => {
    if (request.method === 'POST') {
      waiting = response
      events.emit('result', await json(request))
    } else if (request.url?.endsWith('.js')) {
      const upstream = await fetch(sdkUrl + request.url.slice(1))
      const script = await upstream.text()
      response.setHeader('Content-Type', 'text/javascript').end(script)
    } else {
      response.setHeader('Content-Type', 'text/html').end(PAGE)
    }
  })

  await once(server.listen(0, '127.0.0.1'), 'listening')
  const profile = mkdtempSync(join(tmpdir(), 'waypost-firefox-'))
  const lines = Object.entries(PREFERENCES).map(
    ([name, value]) => `user_pref("${name}", ${JSON.stringify(value)});`,
  )
  writeFileSync(join(profile, 'user.js'), lines.join('\n'))

  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
  const firefox = spawn(FIREFOX, ['--headless', '--no-remote', '--profile', profile, url], {
    stdio: 'ignore',
  })
  const exited = once(firefox, 'exit')
  const close = async () => {
    firefox.kill()
    await exited
    server.close()
    rmSync(profile, { recursive: true, force: true, maxRetries: 3 })
  }

  await nextResult().catch(async (cause) => {
    await close()
    throw new Error('Firefox did not load the client', { cause })
  })

  return {
    close,
    async evaluate(script) {
      waiting?.end(script)

      const [{ value, error }] = await nextResult()
      if (error !== undefined) {
        throw new Error(`Firefox: ${error}`)
      }

      return value
    },
  }
}
