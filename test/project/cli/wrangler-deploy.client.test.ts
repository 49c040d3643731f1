// Runs `npm run deploy:try` in a clean checkout. The real wrangler deploys to a stand-in for
// Cloudflare's API, and the uploaded modules then run with exactly the uploaded settings. The
// checkout links to our node_modules instead of installing its own.

import { exec } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { SourceMap, type SourceMapping } from 'node:module'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { convertV4MiniflareOptions, Miniflare } from 'miniflare'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { createBackend } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { root } from '../../../scripts/paths.ts'
import { trackedFiles } from '../../../scripts/repository/repository-files.ts'
import { hasMailbox, openMailPeer } from '../../mail/support/clients.ts'
import { openClient } from '../../support/clients/clients.ts'
import { BACKEND_SECRET, TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { freePort } from '../../support/servers/local-edge.ts'
import { CloudflareApi, TEMPORARY_ACCOUNT, type Upload } from './cloudflare-api.ts'

/**
 * Every new isolate parses and runs the main script. This is 3% above its measured size, of which
 * 200 kB are one string: the OpenAPI document.
 */
const STARTUP_BYTES_MAX = 928_000

/** The address that the stand-in gives every Worker. */
const ADDRESS = 'https://app.ada.workers.dev'

const folder = mkdtempSync(join(tmpdir(), 'waypost-checkout-'))
const checkout = join(folder, 'waypost')
let upload: Upload
let edge: Miniflare | undefined
let url: string
/** The standard output of `npm run deploy:try`. */
let report = ''

const port = await freePort()

/** Deploys, starts the upload once the script waits for its address, and lets the script finish. */
async function deployCheckout(): Promise<void> {
  for (const path of trackedFiles()) {
    cpSync(join(root, path), join(checkout, path))
  }

  symlinkSync(join(root, 'node_modules'), join(checkout, 'node_modules'), 'junction')

  // A user's shell has the host's Node, and none of the folders that npm has added for this test.
  const hostFolders = process.env.PATH?.split(delimiter).filter(
    (each) => !each.includes('node_modules'),
  )
  using api = new CloudflareApi()
  const env = {
    ...(await api.listen()),
    PATH: hostFolders?.join(delimiter),
    HOME: folder,
    NODE_OPTIONS: `--import=${pathToFileURL(join(import.meta.dirname, 'workers-dev.mjs'))}`,
    WORKERS_DEV_PORT: `${port}`,
    // Both tools would otherwise ask the registry for their latest version.
    npm_config_update_notifier: 'false',
    WRANGLER_HIDE_BANNER: 'true',
  }

  const script = promisify(exec)('npm run deploy:try', { cwd: checkout, env })
  const waiting = new Promise<void>((resolve) => {
    script.child.stdout?.on('data', (text) => {
      report += text
      if (report.includes('has no certificate yet')) {
        resolve()
      }
    })
  })

  await Promise.race([waiting, script])
  upload = api.uploads[0] as Upload

  // With `upstream`, the Worker sees the https address that Cloudflare would give it.
  const resourcePersistencePath = join(folder, 'journey-state')
  await start({}, { runtime: { port, upstream: ADDRESS, resourcePersistencePath } })

  const { stdout, stderr } = await script
  console.log(stderr, stdout)
  expect(stderr).toContain('https://claim.example.test')

  expect(api.secrets).toEqual({})
  expect(api.assets).toContain('/_waypost/index.html.txt')
}

interface StartOptions {
  /** The source of a module that takes the place of the main module. */
  readonly wrapper?: string
  /** Further options for Miniflare. */
  readonly runtime?: object
}

/**
 * Starts the uploaded Worker, or restarts it with its storage. `secrets` are added to the upload.
 */
async function start(
  secrets: Record<string, string> = {},
  { wrapper, runtime }: StartOptions = {},
): Promise<void> {
  const options = { bindings: { ...secrets }, durableObjects: {} }
  for (const { type, name, text, json, class_name: className = '' } of upload.bindings) {
    if (type === 'durable_object_namespace') {
      const useSQLite = upload.exports?.[className]?.storage === 'sqlite'
      Object.assign(options.durableObjects, { [name]: { className, useSQLite } })
    } else if (type === 'assets') {
      const directory = join(checkout, 'dist', 'assets')
      Object.assign(options, {
        assets: { directory, binding: name, routerConfig: { has_user_worker: true } },
      })
    } else {
      expect(['plain_text', 'json']).toContain(type)
      Object.assign(options.bindings, { [name]: text ?? json })
    }
  }

  const modules = upload.modules.map(async (file) => ({
    type: file.name.endsWith('.js') ? ('ESModule' as const) : ('Text' as const),
    path: join(folder, file.name),
    contents: await file.text(),
  }))

  if (wrapper !== undefined) {
    const path = join(folder, 'wrapper.js')
    modules.unshift(Promise.resolve({ type: 'ESModule', path, contents: wrapper }))
  }

  await edge?.dispose()
  edge = new Miniflare(
    convertV4MiniflareOptions({
      ...options,
      modules: await Promise.all(modules),
      modulesRoot: folder,
      compatibilityDate: upload.compatibility_date,
      compatibilityFlags: upload.compatibility_flags,
      resourcePersistencePath: join(folder, 'state'),
      cf: false,
      ...runtime,
    }),
  )

  url = (await edge.ready).origin
}

/** Returns a hash of an address, which is keyed with the edge's secret. */
async function siteId(address: string): Promise<string> {
  const response = await fetch(`${url}/v1/bootstrap`, { headers: { 'CF-Connecting-IP': address } })
  const { paths } = (await response.json()) as { paths: { site: string } }
  expect(paths.site).toBeDefined()

  return paths.site
}

/** The hashes are short, so it takes several of them to identify a secret. */
const secretFingerprint = () => Promise.all(['192.0.2.1', '192.0.2.2', '192.0.2.3'].map(siteId))

beforeAll(async () => {
  await deployCheckout()
  await start()
}, 240_000)

afterAll(async () => {
  await edge?.dispose()
  rmSync(folder, { recursive: true, force: true })
})

it('uploads a small script, and the backend as a module that loads when it is used', () => {
  expect(Buffer.byteLength(upload.script)).toBeLessThan(STARTUP_BYTES_MAX)
  expect(upload.modules.map(({ name }) => name)).toEqual([
    'worker.js',
    'LICENSES.txt',
    'backend-client.js',
  ])
  expect(upload.compatibility_flags).toContain('new_module_registry')
})

it('uploads a source map that leads from the script back to our sources', async () => {
  const [file] = upload.sourceMaps as [File]
  const map = new SourceMap(JSON.parse(await file.text()))

  const message = 'no enabled feature has the service'
  const linesBefore = upload.script.slice(0, upload.script.indexOf(message)).split('\n')
  const position = [linesBefore.length - 1, linesBefore.at(-1)?.length ?? 0] as const
  const { originalSource, originalLine } = map.findEntry(...position) as SourceMapping

  const path = 'durable-objects/core/service-object.ts'
  expect(originalSource).toContain(path)
  expect(readFileSync(join(root, path), 'utf8').split('\n')[originalLine]).toContain(message)
})

it('generates one secret for concurrent first requests, and keeps it after a restart', async () => {
  const first = await secretFingerprint()
  await start()
  expect(await secretFingerprint()).toEqual(first)
})

it('deploys to a temporary account despite a login, and passes every step of the journey', () => {
  expect(upload.account).toBe(TEMPORARY_ACCOUNT)
  expect(report).toMatch(/Logins: .*this edge is open/)

  const journey = report.slice(report.indexOf('[ok] Join a room'))
  expect(journey.match(/^\[\w+\] [^:]+/gm)).toEqual([
    '[ok] Join a room',
    '[ok] Send mail',
    '[ok] Save a document',
    '[ok] Publish a DHT record',
    '[ok] Stay silent',
    '[ok] Send a message',
    '[ok] Receive the mail',
    '[ok] Reopen the document',
    '[ok] Read the DHT record',
    '[ok] Read the health API',
    '[ok] Clean up',
  ])
  expect(report).not.toMatch(/claim\.example|#waypost=/)
})

it('is healthy, serves the dashboard, and keeps administration closed', async () => {
  const network = await (await fetch(`${url}/network/health`)).json()
  expect(network).toMatchObject({ status: 'healthy', peers: 0 })

  expect(await (await fetch(`${url}/health`)).json()).toMatchObject({ status: 'ok' })
  expect(await (await fetch(url)).text()).toContain('<title>')
  expect(await (await fetch(`${url}/network/audit`)).json()).toMatchObject({
    error: { code: 'admin-off' },
  })
})

it('carries a message in a room and in a topic', async () => {
  const [ada, bob] = [await openClient(url), await openClient(url)]
  const received: unknown[] = []
  const bobsRoom = await bob.room('lobby').ready
  bobsRoom.channel('chat').on('message', (message) => received.push(message))
  const bobsTopic = await openTopic(bob, 'news').ready
  bobsTopic.on('message', (message) => received.push(message))

  await (await ada.room('lobby').ready).channel('chat').send('hello', { to: bob.id })
  await (await openTopic(ada, 'news').ready).send('news')

  await expect.poll(() => received).toEqual(['hello', 'news'])
})

it('stores a mail for a client that is offline', async () => {
  const person = (identity: string) =>
    openMailPeer(url, { identity, directory: join(folder, 'identities') })
  const [ada, bob] = [await person('ada'), await person('bob')]
  await hasMailbox(bob)
  await bob.waypost.close()

  await ada.mail.send('hello', { to: bob.id })

  await expect.poll((await person('bob')).messages).toEqual(['hello'])
})

it('takes secrets of any format later, and hides the generated one even from an administrator', async () => {
  const generated = await secretFingerprint()
  const secret = 'any text of 32 characters + / or more='
  await start({ PASS_SECRET: secret, ADMIN_TOKEN: secret })
  expect(await secretFingerprint()).not.toEqual(generated)

  const backupStatus = async (name: string) => {
    const query = new URLSearchParams({ binding: 'SERVICE_OBJECTS', name })
    const headers = { Authorization: `Bearer ${secret}` }
    return (await fetch(`${url}/v1/backup/storage?${query}`, { headers })).status
  }

  expect(await backupStatus('default/#blacklist')).toBe(200)
  expect(await backupStatus('#pass-secret')).toBe(400)
})

it('runs the backend for a server in Node, once it has its secrets', async () => {
  await start({ TOKEN_SECRET, BACKEND_SECRET })
  const backend = createBackend({ TOKEN_SECRET }, { edge: url })

  await backend.editDocument('board', (doc) => doc.getText().insert(0, 'from Node'))
  expect((await backend.readDocument('board')).getText().toString()).toBe('from Node')
})

it('fails the journey at the mail step if mailboxes lose what they store', async () => {
  const classOf = (binding: string) =>
    upload.bindings.find(({ name }) => name === binding)?.class_name

  // The rooms only log their starts, which shows whether the journey lets them hibernate.
  const wrapper = `
    import * as uploaded from './${upload.main_module}'
    export * from './${upload.main_module}'
    export default uploaded.default

    export class ${classOf('MAILBOXES')} extends uploaded.${classOf('MAILBOXES')} {
      constructor(ctx, env) {
        const { sql } = ctx.storage
        const exec = sql.exec.bind(sql)
        sql.exec = (query, ...values) =>
          /^insert into .?envelopes/i.test(query) ? exec('SELECT 1') : exec(query, ...values)
        super(ctx, env)
      }
    }

    export class ${classOf('ROOMS')} extends uploaded.${classOf('ROOMS')} {
      constructor(ctx, env) {
        super(ctx, env)
        console.log(ctx.id.name, 'has started')
      }
    }`

  const log: string[] = []
  const handleStructuredLogs = ({ message }: { message: string }) => log.push(message)
  await start({}, { wrapper, runtime: { handleStructuredLogs } })

  const doctor = promisify(exec)(`npm run doctor -- ${url} --room sleepy`, { cwd: checkout })
  const { code, stdout, stderr } = await doctor.catch((failure) => failure)
  console.log(stdout, stderr)

  expect(code).toBe(1)
  expect(stderr.match(/The step ".*?" failed/g)).toEqual(['The step "Receive the mail" failed'])
  expect(stdout).toContain('[ok] Clean up')

  const roomStarts = log.filter((line) => /sleepy.* has started/.test(line))
  expect(roomStarts.length).toBeGreaterThan(1)
})
