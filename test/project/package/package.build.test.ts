// Tests the package as applications install it from npm: its files, types and dependencies, and how
// well it tree-shakes.

import { execFileSync, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { get } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { rolldown } from 'rolldown'
import { afterAll, beforeAll, describe, expect, inject, it, onTestFinished } from 'vitest'
import { createTestHarness } from 'wrangler'
import { DASHBOARD_HEADERS } from '../../../protocol/core/edge/dashboard-assets.ts'
import { root } from '../../../scripts/paths.ts'
import { readJson } from '../../../scripts/repository/repository-files.ts'
import { importsOf, parse } from '../../../scripts/repository/source.ts'
import { ExampleApp } from '../../examples/example-app.ts'
import { openRoom } from '../../support/clients/clients.ts'
import { TEST_SECRET } from '../../support/clients/passes.ts'

const DEPENDENCIES = Object.keys(readJson('package.json').dependencies).sort()
const { peerDependencies, optionalDependencies } = readJson('package.json')
const PEERS = Object.keys({ ...peerDependencies, ...optionalDependencies })

/** Transitive dependencies that our code does not import: protobuf for UnixFS. */
const BROUGHT = ['nanoid', 'protons-runtime', 'uint8-varint', 'uint8arraylist', 'uint8arrays']

function packageOf(specifier: string): string {
  return specifier
    .split('/')
    .slice(0, specifier.startsWith('@') ? 2 : 1)
    .join('/')
}

/** Type-checks an application file in strict mode, including the declarations of its libraries. */
function checkTypes(folder: string, file: string, own: object = {}): void {
  const compilerOptions = {
    target: 'ES2022',
    lib: ['ES2024', 'DOM', 'DOM.AsyncIterable', 'ESNext.Disposable'],
    module: 'NodeNext',
    strict: true,
    noEmit: true,
    skipLibCheck: false,
    types: [],
    ...own,
  }

  writeFileSync(join(folder, 'package.json'), JSON.stringify({ type: 'module' }))
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions, files: [file] }))
  const tsc = join(root, 'node_modules', 'typescript', 'bin', 'tsc')
  const checked = spawnSync(process.execPath, [tsc, '-p', folder], { encoding: 'utf8' })
  expect(checked.stdout).toBe('')
  expect(checked.status).toBe(0)
}

describe('the package', () => {
  const { files, tarball } = inject('packed')
  let consumer = ''

  beforeAll(() => {
    consumer = mkdtempSync(join(tmpdir(), 'waypost-consumer-'))
    const installed = join(consumer, 'node_modules', 'waypost')
    mkdirSync(installed, { recursive: true })
    execFileSync('tar', ['-xzf', tarball, '-C', installed, '--strip-components=1'])

    // Copy the dependencies that npm would install.
    for (const name of [...DEPENDENCIES, ...BROUGHT]) {
      const installed = join('node_modules', name)
      cpSync(join(root, installed), join(consumer, installed), {
        recursive: true,
        dereference: true,
      })
    }
  })

  afterAll(() => rmSync(consumer, { recursive: true, force: true }))

  /** Bundles an application, and returns the size of its first output file. */
  async function bundledLength(code: string): Promise<number> {
    const input = join(consumer, 'app.js')
    writeFileSync(input, code)
    await using bundle = await rolldown({ input, platform: 'browser', external: /^node:/ })
    const { output } = await bundle.generate({ minify: true })
    expect(output[0].imports).toEqual([])

    return output[0].code.length
  }

  it('contains the client, the edge, the CLI and the documentation, and nothing else', () => {
    const expected = [
      /^dist\/(?:client|protocol)\/.*\.d\.ts$/,
      /^dist\/(?:chunks|client)\/.*\.js$/,
      /^dist\/cli\/[\w/-]+\.(?:js|d\.ts)$/,
      /^dist\/edge\/(?:[\w-]+\.(?:[cm]?js|js\.map|d\.ts)|wrangler\.json|LICENSES\.txt)$/,
      /^dist\/assets\/_waypost\/[\w.-]+\.(?:css|html\.txt|js|svg)$/,
      /^examples\/[\w./[\]-]+$/,
      /^scripts\/node\/package\.json$/,
      /^cli\/(?:Containerfile|waypost\.service)$/,
      /^client\/experimental\/peer\/(?:Containerfile|waypost-peer\.service)$/,
      /^docs\/(?!decisions\/|index\.md)[\w/-]+\.md$/,
      /^(?:package\.json|README\.md|LICENSE|CHANGELOG\.md|SECURITY\.md)$/,
    ]

    expect(files.filter((path) => !expected.some((pattern) => pattern.test(path)))).toEqual([])

    for (const path of [
      'dist/client/index.js',
      'dist/client/index.d.ts',
      'docs/README.md',
      'LICENSE',
    ]) {
      expect(files).toContain(path)
    }
  })

  it('contains a file for every export', () => {
    const targets = Object.values<string | object>(readJson('package.json').exports).flatMap(
      (target) => (typeof target === 'string' ? [target] : Object.values<string>({ ...target })),
    )
    for (const target of targets) {
      expect(files).toContain(target.replace('./', '').replace('*', 'peerjs'))
    }
  })

  it('imports only its declared dependencies', () => {
    const scripts = files.filter((path) => /^dist\/(?:chunks|cli|client|edge)\/.*\.js$/.test(path))
    const sources = parse(
      Object.fromEntries(
        scripts.map((path) => [path.replace(/js$/, 'ts'), readFileSync(join(root, path), 'utf8')]),
      ),
    )

    const foreign = sources.flatMap((source) =>
      importsOf(source)
        .filter(({ specifier }) => !/^(?:\.{1,2}\/|node:|cloudflare:)/.test(specifier))
        .map(({ specifier }) => packageOf(specifier)),
    )

    // Miniflare is not imported, but required from a folder that the command chooses.
    expect([...new Set(foreign), 'miniflare'].sort()).toEqual([...DEPENDENCIES, ...PEERS].sort())
  })

  it("bundles none of the edge's libraries into its entry points", () => {
    const maps = files.filter((path) => /^dist\/edge\/.*\.map$/.test(path))
    const sources = maps.flatMap((path) => readJson(path).sources).join('\n')

    expect(sources).toContain('workers/edge.ts')
    expect(sources).not.toMatch(/node_modules\/(hono|drizzle-orm|partyserver|jose|@?valibot)\//)
  })

  it('has types that compile without `skipLibCheck`', () => {
    writeFileSync(
      join(consumer, 'use.ts'),
      `import { createClient } from 'waypost'\nexport const start: typeof createClient = createClient\nexport { edge } from 'waypost/edge'\n`,
    )
    checkTypes(consumer, 'use.ts')
  })

  it('can be bundled by Vite into a page with a Web Worker', async () => {
    const app = new ExampleApp('chat')
    onTestFinished(() => app.remove())
    app.write(
      'tasks.ts',
      `import { serve } from 'waypost/compute/worker'\nserve({ double: (n) => 2 * n })`,
    )
    app.write(
      'main.ts',
      `import { createClient } from 'waypost'
      import { openCompute } from 'waypost/compute'
      const worker = () => new Worker(new URL('./tasks.ts', import.meta.url), { type: 'module' })
      await openCompute(createClient({ edge: '/edge' }).room('tasks'), { worker }).ready`,
    )

    expect(await app.run('vite', 'build')).toMatch(/tasks-[\w-]+\.js/)
  })

  it('loads with both import and require', () => {
    const load = (...args: string[]) =>
      spawnSync(process.execPath, [...args], { cwd: consumer, encoding: 'utf8' }).stdout
    expect(load('-p', `typeof require('waypost').createClient`)).toBe('function\n')
    const code = `import { createClient } from 'waypost'; console.log(typeof createClient)`
    expect(load('--input-type=module', '-e', code)).toBe('function\n')
  })

  it('`waypost/node` starts without its optional dependencies, and reports that they are missing', () => {
    const code = `import { createClient } from 'waypost/node'
      const waypost = await createClient({ edge: 'http://127.0.0.1:9' }).ready
      console.log(waypost.status().report.node.webrtc)`
    const options = { cwd: consumer, encoding: 'utf8' } as const
    expect(spawnSync(process.execPath, ['--input-type=module', '-e', code], options).stdout).toBe(
      'missing\n',
    )
  })

  it('an application can mount the edge in its own Worker, alongside its own routes', async () => {
    const worker = `import { edge } from 'waypost/edge'
export * from 'waypost/edge/objects'
export * from 'waypost/edge/ipfs'
const waypost = edge<Env>({ path: '/p2p' })
interface Env { readonly PASS_SECRET: string }
export default {
  fetch(request: Request, env: Env, context: ExecutionContext): Response | Promise<Response> {
    const { pathname } = new URL(request.url)
    return pathname.startsWith('/p2p') ? waypost.fetch(request, env, context) : new Response('my own page')
  },
}
`

    writeFileSync(join(consumer, 'worker.ts'), worker)
    const installed = join('node_modules', '@cloudflare', 'workers-types')
    cpSync(join(root, installed), join(consumer, installed), { recursive: true })
    checkTypes(consumer, 'worker.ts', { lib: ['ES2024'], types: ['@cloudflare/workers-types'] })
    const own = { name: 'own-worker', main: 'worker.ts', build: {} }
    const config = { ...readJson('dist/edge/wrangler.json'), ...own }
    writeFileSync(join(consumer, 'wrangler.json'), JSON.stringify(config))
    const secrets = { PASS_SECRET: TEST_SECRET }
    const workers = [{ configPath: join(consumer, 'wrangler.json'), secrets }]
    const harness = createTestHarness({ workers })

    try {
      await harness.listen()
      const answers = [
        '/',
        '/p2p/health',
        '/p2p/v1/bootstrap',
        '/p2p/',
        '/p2p/main.js',
        '/p2p/waypost.js',
      ].map(async (path) => {
        const response = await harness.fetch(path)
        return [response.status, response.headers.get('Content-Type')?.split(';')[0]]
      })

      expect(await Promise.all(answers)).toEqual([
        [200, 'text/plain'],
        [200, 'application/json'],
        [200, 'application/json'],
        [200, 'text/html'],
        [200, 'text/javascript'],
        [200, 'text/javascript'],
      ])

      const etag = (await harness.fetch('/p2p/waypost.js')).headers.get('ETag') ?? ''
      expect(
        (await harness.fetch('/p2p/waypost.js', { headers: { 'If-None-Match': etag } })).status,
      ).toBe(304)
      expect(
        (await harness.fetch('/p2p/main.js', { headers: { 'If-None-Match': etag } })).status,
      ).toBe(200)

      // IPFS routing is exported above, so its handler runs and rejects this CID. PeerJS is not
      // exported.
      expect((await harness.fetch('/p2p/routing/v1/providers/no-cid')).status).toBe(422)
      expect(await (await harness.fetch('/p2p/compat/peerjs')).text()).toContain(
        "export * from 'waypost/edge/peerjs'",
      )

      const bindings = config.durable_objects.bindings.slice(1)
      const configPath = join(consumer, 'incomplete.json')
      writeFileSync(configPath, JSON.stringify({ ...config, durable_objects: { bindings } }))
      await harness.update({ workers: [{ configPath }] })
      expect(await (await harness.fetch('/p2p/v1/bootstrap')).text()).toMatch(
        /ROOMS is missing.*SignalingRoom/,
      )
    } finally {
      await harness.close()
    }
  })

  it('`waypost/vite` adds the dashboard and a feature to a single-page app, and guards its deploy', async () => {
    const app = new ExampleApp('chat')
    onTestFinished(() => app.remove())
    mkdirSync(join(app.folder, 'public'), { recursive: true })
    app.write('index.html', '<title>My app</title>')
    app.write('public/_headers', '/*\n  Content-Security-Policy: default-src *\n')

    const assets = { binding: 'FILES', not_found_handling: 'single-page-application' }
    const worker = readFileSync(join(app.folder, 'worker.ts'), 'utf8')
    app.write('wrangler.jsonc', JSON.stringify({ main: 'worker.ts', assets }))
    app.write('worker.ts', `${worker}\nexport * from 'waypost/edge/peerjs'`)
    await app.run('vite', 'build')

    for (const command of ['dev', 'preview'] as const) {
      const { url, stop } = await app[command]()
      await using _ = { [Symbol.asyncDispose]: async () => void (await stop()) }

      // `fetch` cannot send this header.
      const headers = { 'Sec-Fetch-Mode': 'navigate' }
      const [page] = await once(get(`${url}/edge/`, { headers }), 'response')
      const html = await text(page)
      expect(html, command).toContain('<title>Waypost</title>')
      expect(html).not.toContain('/examples/')
      expect((await fetch(`${url}/edge/main.js`)).status).toBe(200)

      for (const [name, value] of Object.entries(DASHBOARD_HEADERS)) {
        expect(page.headers[name.toLowerCase()]).toBe(value)
      }

      await openRoom(`${url}/edge`, [{}, {}])
      const socket = new WebSocket(`${url}/edge/compat/peerjs/peerjs?key=peerjs&id=a&token=b`)
      const [{ data }] = await once(socket, 'message')
      expect(data).toContain('OPEN')
    }

    app.write('.dev.vars', `TOKEN_SECRET=${TEST_SECRET}\n`)
    const { ok, output } = await app.runToolWith(
      { WRANGLER_HIDE_BANNER: 'true', WRANGLER_SEND_METRICS: 'false' },
      'wrangler',
      'deploy',
      '--dry-run',
    )
    expect([ok, output]).toEqual([false, expect.stringContaining('"required": ["TOKEN_SECRET"]')])
  })

  it('adds almost nothing to the bundle of an application that does not use `createClient`', async () => {
    const small = await bundledLength(
      `import { identities, WaypostError } from 'waypost'; globalThis.kept = [identities, WaypostError]`,
    )
    expect(small).toBeLessThan(4_000)
    expect(await bundledLength(`import 'waypost'`)).toBe(0)
  })
})
