// Deploys a clean checkout with `npx wrangler deploy` to a stand-in for Cloudflare's API, and runs
// the uploaded modules with exactly the uploaded settings. The checkout links to our node_modules
// instead of installing its own.

import { exec } from 'node:child_process'
import { cpSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { promisify } from 'node:util'
import { convertV4MiniflareOptions, Miniflare } from 'miniflare'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { createBackend } from '../../../client/server/index.ts'
import { openTopic } from '../../../client/topics/index.ts'
import { root } from '../../../scripts/paths.ts'
import { hasMailbox, openMailPeer } from '../../mail/support/clients.ts'
import { openClient } from '../../support/clients.ts'
import { BACKEND_SECRET, TOKEN_SECRET } from '../../support/tokens.ts'
import { trackedFiles } from '../repository/repository-files.ts'
import { CloudflareApi, type Upload } from './cloudflare-api.ts'

const folder = mkdtempSync(join(tmpdir(), 'waypost-checkout-'))
const checkout = join(folder, 'waypost')
let upload: Upload
let edge: Miniflare | undefined
let url: string

async function deployCheckout(): Promise<Upload> {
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
    // Both tools would otherwise ask the registry for their latest version.
    npm_config_update_notifier: 'false',
    WRANGLER_HIDE_BANNER: 'true',
  }

  await promisify(exec)('npx wrangler deploy', { cwd: checkout, env })

  expect(api.secrets).toEqual({})
  expect(api.assets).toContain('/index.html')
  return api.uploads[0] as Upload
}

/**
 * Starts the uploaded Worker, or restarts it with its storage. `secrets` are added to the upload.
 */
async function start(secrets: Record<string, string> = {}): Promise<void> {
  const options = { bindings: { ...secrets }, durableObjects: {} }
  for (const { type, name, text, json, class_name: className = '' } of upload.bindings) {
    if (type === 'durable_object_namespace') {
      const useSQLite = upload.exports?.[className]?.storage === 'sqlite'
      Object.assign(options.durableObjects, { [name]: { className, useSQLite } })
    } else if (type === 'assets') {
      const directory = join(checkout, 'dist', 'dashboard')
      Object.assign(options, {
        assets: { directory, binding: name, routerConfig: { has_user_worker: true } },
      })
    } else {
      expect(['plain_text', 'json']).toContain(type)
      Object.assign(options.bindings, { [name]: text ?? json })
    }
  }

  const modules = upload.modules.map(async (file) => ({
    type: file.name === upload.main_module ? ('ESModule' as const) : ('Text' as const),
    path: join(folder, file.name),
    contents: await file.text(),
  }))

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
  upload = await deployCheckout()
  await start()
}, 180_000)

afterAll(async () => {
  await edge?.dispose()
  rmSync(folder, { recursive: true, force: true })
})

it('generates one secret for concurrent first requests, and keeps it after a restart', async () => {
  const first = await secretFingerprint()
  await start()
  expect(await secretFingerprint()).toEqual(first)
})

it('is healthy, serves the dashboard, and keeps administration closed', async () => {
  expect(await (await fetch(`${url}/health`)).json()).toMatchObject({ status: 'ok' })
  expect(await (await fetch(url)).text()).toContain('<title>')
  expect(await (await fetch(`${url}/network/audit`)).json()).toMatchObject({
    error: { code: 'admin-off' },
  })
})

it('carries a message in a room and in a topic', async () => {
  const [ada, bob] = [await openClient(url), await openClient(url)]
  const received: unknown[] = []
  const bobsRoom = await bob.join('lobby')
  bobsRoom.channel('chat').on('message', (message) => received.push(message))
  const bobsTopic = await openTopic(bob, 'news')
  bobsTopic.on('message', (message) => received.push(message))

  await (await ada.join('lobby')).channel('chat').send('hello', { to: bob.id })
  await (await openTopic(ada, 'news')).send('news')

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
