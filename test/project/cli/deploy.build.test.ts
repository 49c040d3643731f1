// Tests `npx waypost deploy` with the real wrangler against a fake Cloudflare API, and checks what
// the uploaded Worker contains.

import { execFile } from 'node:child_process'
import { hash } from 'node:crypto'
import { mkdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it, onTestFinished } from 'vitest'
import { deployedWorker } from '../../../bench/deployed-edge.ts'
import { root } from '../../../scripts/paths.ts'
import { readJson } from '../../../scripts/repository/repository-files.ts'
import { ExampleApp } from '../../examples/example-app.ts'
import { CloudflareApi, TEMPORARY_ACCOUNT, TURN_KEY, type Upload } from './cloudflare-api.ts'

/** For each optional feature, a string from its code that survives minification. */
const TRACES = {
  agreement: 'so that the room can found a new one',
  ipfs: 'application/vnd.ipfs.ipns-record',
  parties: 'unknown party; set the option party to',
  peerjs: 'PeerJS server of Waypost',
  private: '/v1/private/hops',
  tracker: 'WebSocket of a WebTorrent tracker',
  'y-webrtc': 'signaling socket of a y-webrtc client',
}
const featuresIn = ({ script }: Upload) =>
  Object.entries(TRACES).flatMap(([name, trace]) => (script.includes(trace) ? [name] : []))

/** Sets up an application without a page, so that only the edge is deployed. */
async function setUp(api: CloudflareApi) {
  const app = new ExampleApp('chat')
  onTestFinished(() => app.remove())
  rmSync(join(app.folder, 'index.html'))
  const variables = await api.listen()

  return { app, variables, deploy: (more = {}) => app.runWith({ ...variables, ...more }, 'deploy') }
}

it('prints the admin token even if the deploy fails after the upload, and keeps the secrets on the next deploy', async () => {
  using api = new CloudflareApi()
  const { app, deploy } = await setUp(api)
  app.write('wrangler.toml', 'routes = [{ pattern = "app.example.test", custom_domain = true }]\n')
  api.refused = /\/domains\/records/
  const failed = await deploy()
  expect(failed).toMatchObject({
    ok: false,
    output: expect.stringContaining('The stand-in refuses this'),
  })
  const secrets = { ...api.secrets }
  expect(Object.keys(secrets).sort()).toEqual(['ADMIN_TOKEN', 'PASS_SECRET'])
  expect(failed.output).toContain(`Your admin token is ${secrets.ADMIN_TOKEN}`)
  expect(failed.output).not.toContain(secrets.PASS_SECRET)

  api.refused = undefined
  const features = Object.keys(TRACES).join()
  app.write('wrangler.toml', `[vars]\nFEATURES = "${features}"\n[observability]\nenabled = true\n`)
  const { ok, output } = await deploy()
  expect(ok, output).toBe(true)
  expect(api.secrets).toEqual(secrets)

  for (const text of ['spend-management', 'rate-limiting-rules', 'this edge is open']) {
    expect(output).toContain(text)
  }

  const [plain, full] = api.uploads as [Upload, Upload]
  expect(featuresIn(plain)).toEqual([])
  expect(api.assets).toContain('/_waypost/waypost.js')
  expect(plain.script).not.toContain('<!doctype html>')
  const boundClasses = plain.bindings.flatMap(({ class_name: name }) => name ?? [])
  expect(boundClasses).toEqual(Object.keys(readJson('dist/edge/wrangler.json').exports))
  expect(boundClasses.length).toBeLessThanOrEqual(8)
  expect(featuresIn(full)).toEqual(Object.keys(TRACES))
  expect(full.classes).toEqual(Object.keys(readJson('dist/edge/all-features.json').exports))

  expect(full.classes).toHaveLength(10)

  for (const { observability } of api.uploads) {
    expect(observability).toMatchObject({
      enabled: true,
      head_sampling_rate: 1,
      redact_query_string: true,
      logs: { invocation_logs: false },
    })
  }
})

it('uploads the Worker that `wrangler deploy` builds in this repository, and that the benchmarks measure', async () => {
  using api = new CloudflareApi()
  const { deploy } = await setUp(api)
  expect(await deploy()).toMatchObject({ ok: true })

  const [upload] = api.uploads as [Upload]
  const measured = await deployedWorker()
  const files = [measured.script, ...Object.values(measured.modules ?? {})]
  const scripts = upload.modules.filter(({ name }) => name.endsWith('.js'))
  const uploaded = await Promise.all(scripts.map((file) => file.text()))

  // A failure would otherwise print megabytes.
  const digest = (text: string) => hash('sha256', text)
  expect(uploaded.map(digest)).toEqual(files.map(digest))
  expect(upload.sourceMaps.map(({ name }) => name)).toEqual(['worker.js.map'])
})

it('requires `account_id` if the user has two accounts, and creates no admin token in CI', async () => {
  using api = new CloudflareApi()
  const work = { id: 'b'.repeat(32), name: 'Work' }
  api.accounts.push(work)
  const { app, deploy } = await setUp(api)
  const undecided = await deploy()
  expect(undecided.ok).toBe(false)

  for (const text of ['several Cloudflare accounts', 'Work', work.id, 'account_id = ']) {
    expect(undecided.output).toContain(text)
  }

  expect(api.uploads).toEqual([])

  app.write('wrangler.toml', `account_id = "${work.id}"\n[vars]\nFEATURES = "peerjs"\n`)
  const { ok, output } = await deploy({ CI: 'true' })
  expect(ok, output).toBe(true)
  expect(output).toContain('npx waypost wrangler secret put ADMIN_TOKEN --name chat')
  expect(Object.keys(api.secrets)).toEqual(['PASS_SECRET'])
  expect(api.uploads.map((upload) => [upload.account, featuresIn(upload)])).toEqual([
    [work.id, ['peerjs']],
  ])
})

it('keeps the class of a feature that is switched off, unless it is marked as deleted', async () => {
  using api = new CloudflareApi()
  const { app, variables, deploy } = await setUp(api)
  app.write('wrangler.toml', '[vars]\nFEATURES = "agreement,peerjs,tracker"\n')
  expect(await deploy()).toMatchObject({ ok: true })

  app.write('wrangler.toml', '[exports.CompatObject]\ntype = "durable-object"\nstate = "deleted"\n')
  const { ok, output } = await deploy()
  expect(ok, output).toBe(true)

  const [before, after] = api.uploads as [Upload, Upload]
  expect(featuresIn(after)).toEqual([])
  expect(after.classes).toEqual(before.classes.filter((name) => name !== 'CompatObject'))
  expect(after.script.match(/ as (AgreementLog|CompatObject)\b/g)).toEqual([' as AgreementLog'])

  // The stand-in does refuse the same Worker without that class.
  const path = '.waypost/deploy/wrangler.json'
  const config = JSON.parse(readFileSync(join(app.folder, path), 'utf8'))
  app.write(
    path,
    JSON.stringify({ ...config, exports: { ...config.exports, AgreementLog: undefined } }),
  )
  const refused = await app.runWith(variables, 'wrangler', 'deploy', '--config', path)
  expect(refused.output).toContain("[orphaned_provisioned_namespace] class 'AgreementLog'")
})

it('deploys an app that is closed in development only once the Worker has a TOKEN_SECRET', async () => {
  using api = new CloudflareApi()
  const { app, variables, deploy } = await setUp(api)
  app.write('.dev.vars', 'TOKEN_SECRET=local\n')
  const command = 'wrangler secret put TOKEN_SECRET --name chat'

  expect(await deploy()).toEqual({ ok: false, output: expect.stringContaining(command) })
  expect(api.uploads).toEqual([])

  // The advice must work although the Worker does not exist yet.
  const env = { ...variables, PATH: process.env.PATH, HOME: app.folder }
  const args = [join(root, 'dist/cli/index.js'), ...command.split(' ')]
  const setting = promisify(execFile)(process.execPath, args, { cwd: app.folder, env })
  setting.child.stdin?.end('deployed')
  await setting

  const { ok, output } = await deploy()
  expect(ok, output).toBe(true)
  expect(output).not.toContain('this edge is open')
})

it("adds the dashboard to the site of an application's own Worker", async () => {
  using api = new CloudflareApi()
  const app = new ExampleApp('own-worker')
  onTestFinished(() => app.remove())

  const { ok, output } = await app.runWith(await api.listen(), 'deploy')

  expect(ok, output).toBe(true)
  expect(api.assets).toEqual(expect.arrayContaining(['/index.html', '/_waypost/waypost.js']))
})

it('asks for a login, and deploys without one only to a temporary account', async () => {
  using api = new CloudflareApi()
  const { app, variables } = await setUp(api)

  const loggedOut = { ...variables, CLOUDFLARE_API_TOKEN: undefined }
  const refused = await app.runWith(loggedOut, 'deploy')
  expect(refused).toEqual({ ok: false, output: expect.stringContaining('You are not logged in') })

  const { ok, output } = await app.runWith(loggedOut, 'deploy', '--temporary')

  expect(ok, output).toBe(true)
  expect(output).toContain('https://claim.example.test')
  expect(api.uploads.map(({ account }) => account)).toEqual([TEMPORARY_ACCOUNT])
})

it('sets up TURN on an open edge only if told to, and keeps it and the old scripts on the next deploy', async () => {
  using api = new CloudflareApi()
  const { app, variables } = await setUp(api)

  for (const site of ['one', 'two']) {
    mkdirSync(join(app.folder, site, 'assets'), { recursive: true })
    app.write(`${site}/index.html`, '')
  }

  app.write('one/assets/files-B4x_9Qz1.js', 'one')
  app.write('two/assets/files-k7Lp2_Zq.js', 'two')

  const refused = await app.runWith(variables, 'deploy', 'one', '--turn')
  expect(refused).toEqual({ ok: false, output: expect.stringContaining('--allow-open-turn') })
  expect([api.uploads, api.turnKeys]).toEqual([[], []])

  const first = await app.runWith(variables, 'deploy', 'one', '--turn', '--allow-open-turn')
  expect(first.ok, first.output).toBe(true)
  expect(first.output).not.toContain(TURN_KEY.key)
  expect(api.turnKeys).toEqual([{ account: api.accounts[0]?.id, name: 'waypost-chat' }])
  expect(api.secrets).toMatchObject({ TURN_KEY_ID: TURN_KEY.uid, TURN_KEY_API_TOKEN: TURN_KEY.key })

  const second = await app.runWith(variables, 'deploy', 'two')
  expect(second).toEqual({ ok: true, output: expect.stringContaining('at your expense') })
  expect(api.uploads.at(-1)?.bindings).not.toContainEqual(
    expect.objectContaining({ name: 'TURN_KEY_ID', type: 'plain_text' }),
  )
  expect(api.assets).toEqual(
    expect.arrayContaining(['/assets/files-B4x_9Qz1.js', '/assets/files-k7Lp2_Zq.js']),
  )
})
