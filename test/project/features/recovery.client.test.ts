// Tests all features together while the token endpoint is failing, and checks that a process can
// close them while its connection is dead.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { syncClosedDocuments } from '../../../client/features/documents/list/background-sync.ts'
import { getOpenVaults } from '../../../client/features/documents/vault/open-vaults.ts'
import { createToken } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { meet } from '../../../client/host/meet.ts'
import { root } from '../../../scripts/paths.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { TOKEN_SECRET, TokenEndpoint } from '../../support/clients/tokens.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { HttpOnlyProxy } from '../../support/network/http-only-proxy.ts'
import { logStreams } from '../../support/servers/child-output.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const directory = mkdtempSync(join(tmpdir(), 'waypost-recovery-'))
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET, AGREEMENT_ROOMS: 'vote*' } })
})
afterAll(async () => {
  await edge.stop()
  rmSync(directory, { recursive: true, force: true })
})

/** Starts one call for each feature, and resolves to the errors with which they fail. */
async function errorsWith(endpoint: TokenEndpoint, timeoutMs: number) {
  const waypost = await openClient(edge.url, {
    token: endpoint.token,
    identity: `ada-${endpoint.status}`,
    directory,
  })

  const to = (await openClient(edge.url)).id
  const calls = [
    openTopic(waypost, 'news', { timeoutMs }).ready,
    openAgreement(waypost, { timeoutMs }).ready,
    waypost.channel('mail').send('hello', { to, timeoutMs }),
  ]

  return {
    waypost,
    errors: await Promise.all(calls.map((call) => call.catch((error: unknown) => error))),
  }
}

it('reports a failing token endpoint as the cause when topics, agreements and mail time out, and recovers afterwards', async () => {
  const endpoint = new TokenEndpoint(502)
  const { waypost, errors } = await errorsWith(endpoint, 2_000)
  expect(errors).toMatchObject(
    Array(3).fill({ message: expect.stringContaining('token() failed: status 502') }),
  )
  const opening = openTopic(waypost, 'news').ready
  endpoint.status = 200
  expect((await opening).state).toBe('online')
  await expect.poll(() => reportOf(waypost).mail?.state).toBe('open')
})

it('rejects topic, agreement and mail calls when the token endpoint refuses, and does not call the endpoint again', async () => {
  const endpoint = new TokenEndpoint(403)
  const { errors } = await errorsWith(endpoint, 20_000)
  expect(errors).toMatchObject(
    Array(3).fill({ code: 'not-allowed', message: expect.stringContaining('403') }),
  )

  // One token is requested to enrol the device at its start, one for the topic, and one that names
  // no room.
  expect(endpoint.requests).toBe(3)
})

it('stops requesting tokens in the background when the edge rejects them, and resumes after the next successful join', async () => {
  let secret = 'x'.repeat(32)
  const token = vi.fn(() => createToken(secret, {}))
  const waypost = await openClient(edge.url, { token, identity: 'carol', directory })
  await expect.poll(() => reportOf(waypost).mail?.state).toMatch(/closed|refused|ended|failed/)
  const host = getFeatureHost(waypost, 'documents')

  /**
   * Triggers each kind of background work once, as its timer would. Resolves to the number of
   * token() calls that each kind caused.
   */
  const attempt = async () => {
    const calls: number[] = []
    for (const work of [
      () => meet(host, `waypost/test/${token.mock.calls.length}`).wait(),
      () => host.edge.fetch('v1/turn', { withPass: true, isBackground: true }),
      () => syncClosedDocuments(getOpenVaults(host.waypost), { isRefresh: true }),
    ]) {
      const before = token.mock.calls.length
      await codeOf(work())
      calls.push(token.mock.calls.length - before)
    }

    return calls
  }

  expect(await attempt()).not.toContain(0)
  expect(await attempt()).toEqual([0, 0, 0])
  expect(await codeOf(waypost.room(newRoom()).ready)).toBe('not-allowed')
  expect(await attempt()).toEqual([0, 0, 0])
  secret = TOKEN_SECRET
  await waypost.room(newRoom()).ready
  await meet(host, 'waypost/test/again').wait()
  expect((await host.edge.fetch('v1/turn', { withPass: true, isBackground: true })).status).toBe(
    200,
  )
})

it.each(['websocket', 'http'])(
  'lets the process exit soon after close() over %s, even if sockets, requests and token() are hanging',
  async (transport) => {
    const office = await HttpOnlyProxy.before(edge.port)
    onTestFinished(() => office.close())
    const proxy = await FlakyProxy.before(
      transport === 'http' ? Number(new URL(office.url).port) : edge.port,
    )
    onTestFinished(() => proxy.close())
    const source = `import { once } from 'node:events'
    import { openAgreement } from './client/features/agreement/index.ts'
    import { getFeatureHost } from './client/host/index.ts'
    import { openPrivateDocument } from './client/features/documents/index.ts'
    import { openTopic } from './client/features/topics/index.ts'
    import { connectByRelay } from './test/support/clients/relay-client.ts'
    import { TokenEndpoint } from './test/support/clients/tokens.ts'
    const [url, directory, name] = process.argv.slice(1)
    const endpoint = new TokenEndpoint(200)
    const waypost = await connectByRelay(url, { token: endpoint.token, identity: 'bob', directory })
    await openAgreement(await waypost.room('vote').ready).ready
    await openTopic(waypost, 'news').ready
    const notes = await openPrivateDocument(waypost, 'notes').ready
    await notes.members.invite('read')
    console.log(waypost.status().transport)
    await once(process.stdin.resume(), 'end')
    const pending = [getFeatureHost(waypost, 'test').edge.fetch('v1/bootstrap'), waypost.room(name).ready]
    for (const call of pending) call.catch(() => {})
    await new Promise((resolve) => setTimeout(resolve, 300))
    endpoint.status = 'hangs'
    waypost.room('another')
    await new Promise((resolve) => setTimeout(resolve, 300))
    const closingAtMs = performance.now()
    process.on('exit', () => console.log(Math.round(performance.now() - closingAtMs)))
    await waypost.close()`

    const args = [
      '--no-warnings',
      '--input-type=module',
      '-e',
      source,
      proxy.url,
      directory,
      newRoom(),
    ]

    const child = spawn(process.execPath, args, { cwd: root, stdio: ['pipe', 'pipe', 'pipe'] })
    logStreams(child.stderr)
    onTestFinished(() => void child.kill())
    expect(String(await once(child.stdout, 'data')).trim()).toBe(transport)
    proxy.goSilent()
    child.stdin.end()
    const [[exitMs], [code]] = await Promise.all([once(child.stdout, 'data'), once(child, 'close')])
    expect(code).toBe(0)

    // If close() left something pending, the process would keep running until a timeout fired,
    // which takes at least ten seconds.
    expect(Number(String(exitMs))).toBeLessThan(9_000)
  },
)
