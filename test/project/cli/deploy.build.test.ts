// Tests `wrangler deploy` and `waypost secrets` against a fake Cloudflare API, and checks what the
// uploaded Worker contains.

import { cpSync, readFileSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { deployedWorker } from '../../../bench/deployed-edge.ts'
import { root } from '../../../scripts/paths.ts'
import { ExampleApp } from '../../examples/example-app.ts'
import { CloudflareApi, TURN_KEY, type Upload } from './cloudflare-api.ts'

/**
 * For each optional feature, a string from its code that survives minification. It must not be in
 * openapi.txt, which every Worker has whole.
 */
const TRACES = {
  agreement: 'the agreement has not been founded yet',
  ipfs: 'the stored record is not an IPNS record',
  parties: 'unknown party; set the option party to',
  peerjs: 'PeerJS server of Waypost',
  private: 'GET /v1/private/hops',
  tracker: 'too many swarms on this socket',
  'y-webrtc': 'GET /compat/y-webrtc',
}

async function featuresIn({ modules }: Upload): Promise<string[]> {
  const scripts = modules.filter(({ name }) => !name.includes('backend-client'))
  const code = (await Promise.all(scripts.map((file) => file.text()))).join()
  return Object.entries(TRACES).flatMap(([name, trace]) => (code.includes(trace) ? [name] : []))
}

const SHAPES = ['chat', 'edge'] as const

async function setUp(api: CloudflareApi, example: (typeof SHAPES)[number]) {
  const app = new ExampleApp(example)
  onTestFinished(() => app.remove())
  const variables = await api.listen()
  const read = (name: string) => readFileSync(join(app.folder, name), 'utf8')

  // wrangler would not recognize the backend's module behind a symbolic link.
  const installed = join(app.folder, 'node_modules/waypost')
  unlinkSync(installed)
  const built = ['assets', 'chunks', 'cli', 'client', 'edge'].map((name) => `dist/${name}`)
  for (const path of ['package.json', 'examples/package.json', ...built]) {
    cpSync(join(root, path), join(installed, path), { recursive: true })
  }

  const configFile = example === 'edge' ? 'wrangler.json' : 'wrangler.jsonc'
  const config = JSON.parse(read(configFile).replace(/^\s*\/\/.*/gm, ''))

  return {
    app,
    worker: read('worker.ts'),
    configure: (own: object) => app.write(configFile, JSON.stringify({ ...config, ...own })),
    secrets: (args: string[] = [], env = {}) =>
      app.runWith({ ...variables, ...env }, 'secrets', ...args),
    async deploy(env = {}) {
      if (example === 'chat') {
        expect(await app.runToolWith(env, 'vite', 'build')).toEqual(succeeds('built'))
      }

      return app.runToolWith(variables, 'wrangler', 'deploy')
    },
  }
}

const succeeds = (text: string) => ({ ok: true, output: expect.stringContaining(text) })
const fails = (text: string) => ({ ok: false, output: expect.stringContaining(text) })

it.each(SHAPES)('%s uploads only the exported features, and keeps all classes', async (example) => {
  using api = new CloudflareApi()
  const { app, worker, deploy } = await setUp(api, example)
  const lines = Object.keys(TRACES).map((name) => `export * from 'waypost/edge/${name}'`)

  for (const source of [worker + lines.join('\n'), worker]) {
    app.write('worker.ts', source)
    expect(await deploy()).toEqual(succeeds('this edge is open'))
  }

  const [full, plain] = api.uploads as [Upload, Upload]
  expect(await featuresIn(full)).toEqual(Object.keys(TRACES))
  expect(await featuresIn(plain)).toEqual([])
  expect(plain.classes).toHaveLength(11)
  expect(plain.sourceMaps.map(({ name }) => name)).toContain(`${plain.main_module}.map`)
  expect(plain.observability).toMatchObject({
    enabled: true,
    redact_query_string: true,
    logs: { invocation_logs: false },
  })

  expect(api.assets).toContain('/_waypost/waypost.js')
  expect(api.assets.filter((path) => /\.(map|vars|json)$/.test(path))).toEqual([])

  const { script } = await deployedWorker()
  console.log(`${example}: ${plain.script.length} characters, against ${script.length}`)
  expect(plain.script.length).toBeLessThan(1.05 * script.length)
})

it.each(SHAPES)('%s with local logins deploys only once it has a TOKEN_SECRET', async (example) => {
  using api = new CloudflareApi()
  const { app, configure, deploy, secrets } = await setUp(api, example)
  app.write('.dev.vars', 'TOKEN_SECRET=local\n')
  expect(await deploy()).toEqual(fails('"secrets": { "required": ["TOKEN_SECRET"] }'))

  configure({ secrets: { required: ['TOKEN_SECRET'] } })
  expect(await deploy()).toEqual(fails('have not been set: TOKEN_SECRET'))
  expect(api.uploads).toEqual([])

  const created = await secrets()
  expect(created).toEqual(succeeds(`ADMIN_TOKEN=${api.secrets.ADMIN_TOKEN}`))
  expect(created.output).not.toContain(api.secrets.PASS_SECRET)

  const before = { ...api.secrets }
  expect(await secrets()).toEqual(succeeds('no secrets to create'))
  expect(await deploy()).toEqual({ ok: true, output: expect.not.stringContaining('edge is open') })
  expect(api.uploads.at(-1)?.bindings).toContainEqual({ name: 'TOKEN_SECRET', type: 'inherit' })
  expect(api.secrets).toEqual(before)
})

it('asks for a login and an account, and creates no admin token in CI', async () => {
  using api = new CloudflareApi()
  const work = { id: 'b'.repeat(32), name: 'Work' }
  api.accounts.push(work)
  const { configure, secrets } = await setUp(api, 'chat')

  expect(await secrets([], { CLOUDFLARE_API_TOKEN: undefined })).toEqual(fails('wrangler login'))
  expect(await secrets()).toEqual(fails(work.id))

  configure({ account_id: work.id })
  expect(await secrets([], { CI: 'true' })).toEqual(succeeds('wrangler secret put ADMIN_TOKEN'))
  expect(Object.keys(api.secrets)).toEqual(['PASS_SECRET'])
})

it('sets up TURN on an open edge only if told to', async () => {
  using api = new CloudflareApi()
  const { secrets } = await setUp(api, 'chat')
  expect(await secrets(['--turn'])).toEqual(fails('--allow-open-turn'))
  expect([api.uploads, api.turnKeys]).toEqual([[], []])

  const allowed = await secrets(['--turn', '--allow-open-turn'])
  expect(allowed).toEqual(succeeds('at your expense'))
  expect(allowed.output).not.toContain(TURN_KEY.key)
  expect(api.turnKeys).toEqual([{ account: api.accounts[0]?.id, name: 'waypost-chat' }])
  expect(api.secrets).toMatchObject({ TURN_KEY_ID: TURN_KEY.uid, TURN_KEY_API_TOKEN: TURN_KEY.key })
})

it("keeps the scripts of an environment's earlier deploy, but not those of a mere build", async () => {
  using api = new CloudflareApi()
  const { app, configure, deploy } = await setUp(api, 'chat')
  configure({ env: { staging: { vars: { NETWORKS: 'trial' } } } })
  app.write('index.html', '<script type="module" src="main.ts"></script>')

  for (const release of ['first', 'draft', 'second']) {
    app.write('main.ts', `console.log('${release}')`)
    await (release === 'draft' ? app.run('vite', 'build') : deploy({ CLOUDFLARE_ENV: 'staging' }))
  }

  expect(api.assets.filter((path) => path.startsWith('/assets/'))).toHaveLength(2)
  expect(api.uploads[1]?.bindings).toContainEqual(expect.objectContaining({ text: 'trial' }))
  expect(api.uploads[1]?.classes).toHaveLength(11)
})
