// Tests the built `waypost serve` from the outside: its first start, a crash, the client's address,
// and moving data to and from it. Two tests run the documented configurations, and are skipped
// without Caddy, coturn and SeaweedFS. test/faults has the long runs.

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  closeSync,
  copyFileSync,
  existsSync,
  globSync,
  mkdirSync,
  openSync,
  readFileSync,
  statSync,
  symlinkSync,
} from 'node:fs'
import { get, request } from 'node:http'
import { connect } from 'node:net'
import { join } from 'node:path'
import { json, text as readText } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { removeEmptyDatabases } from '../../../../cli/serve/empty-databases.ts'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { SLOW_BODIES_PER_ADDRESS_MAX } from '../../../../protocol/core/edge/rate-limit/load-shedder.ts'
import { WIRE_VERSION } from '../../../../protocol/core/wire/frame-registry.ts'
import { root } from '../../../../scripts/paths.ts'
import { ExampleApp } from '../../../examples/example-app.ts'
import { body, saved, shows } from '../../../features/documents/helpers.ts'
import { hasMailbox, openMailPeer } from '../../../mail/support/clients.ts'
import { openClient, openRoom } from '../../../support/clients/clients.ts'
import { createSubprotocols, TEST_SECRET } from '../../../support/clients/passes.ts'
import { findProgram } from '../../../support/platforms/programs.ts'
import { needs } from '../../../support/requirements.ts'
import { ADMIN_TOKEN, runCli } from '../../../support/servers/cli.ts'
import { freePort, LocalEdge } from '../../../support/servers/local-edge.ts'
import { startBucket } from '../../../support/servers/seaweed.ts'
import { ServedEdge } from '../../../support/servers/served-edge.ts'

const app = new ExampleApp('chat')
app.write('index.html', '<h1>Hello</h1>')
app.write(
  'wrangler.jsonc',
  JSON.stringify({ main: 'worker.ts', assets: { not_found_handling: 'single-page-application' } }),
)
app.write(
  'worker.ts',
  `import { Hono } from 'hono'
  import { secureHeaders } from 'hono/secure-headers'
  import { mount } from 'hono/mount'
  import { edge } from 'waypost/edge'
  export * from 'waypost/edge/objects'
  export default new Hono()
    .use(secureHeaders())
    .all('/edge/*', mount(edge().fetch, { replaceRequest: false }))
    .get('/api/me', ({ req, env }) => Response.json({ url: req.url, address: req.header('CF-Connecting-IP'),
      country: req.header('CF-IPCountry') ?? null, vars: [env.IDENTITY_SECRET, env.OWN, env.OTHER] }))`,
)
beforeAll(() => app.run('vite', 'build').then(() => {}), 60_000)
afterAll(() => app.remove())

const UPGRADE_HEADERS = {
  Upgrade: 'websocket',
  Connection: 'Upgrade',
  'Sec-WebSocket-Version': '13',
  'Sec-WebSocket-Key': `${'A'.repeat(22)}==`,
}

const newJoin = () =>
  ({
    kind: 'join',
    version: WIRE_VERSION,
    peer: crypto.getRandomValues(new Uint8Array(32)),
    session: new Uint8Array(16),
    hello: new Uint8Array(),
    metadata: new Uint8Array(),
  }) as const

const cli = join(root, 'dist/cli/index.js')
const serve = (args: readonly string[] = [], env = {}, { folder } = app) =>
  ServedEdge.start({ folder, cli, args, env })
const person = (url: string, identity: string) =>
  openMailPeer(url, { identity, directory: join(app.folder, 'identities') })

/**
 * Stores a mail for an offline user, and a document. Resolves to a function that checks that the
 * edge at some URL has both.
 */
async function store(url: string, text: string): Promise<(url: string) => Promise<void>> {
  const [ada, bob] = [await person(url, `ada-${text}`), await person(url, `bob-${text}`)]
  await hasMailbox(bob)
  await bob.waypost.close()
  await ada.mail.send(text, { to: bob.id })
  const document = await openPrivateDocument(ada.waypost, 'notes').ready
  body(document).insert(0, text)
  const invite = await document.members.invite('read')
  await saved(document)
  await ada.waypost.close()

  return async (other) => {
    await shows(await openPrivateDocument(await openClient(other), invite).ready, text)
    await expect.poll((await person(other, `bob-${text}`)).messages).toEqual([text])
  }
}

async function getJson(url: string, headers = {}): Promise<{ status: number; body: unknown }> {
  const [response] = await once(get(url, { headers, agent: false }), 'response')
  return { status: response.statusCode, body: await json(response) }
}

it('serves the site, keeps its secrets and data when it is killed, and stops cleanly while clients are connected', async () => {
  await using edge = await serve()
  const { settings } = edge
  expect(Object.keys(settings).sort()).toEqual(['ADMIN_TOKEN', 'PASS_SECRET'])
  expect(statSync(join(edge.data, 'settings.env')).mode & 0o077).toBe(0)
  expect(edge.output).not.toContain(settings.ADMIN_TOKEN)
  const headers = { 'Sec-Fetch-Mode': 'navigate' }
  const [page] = await once(get(`${edge.origin}/some/route`, { headers }), 'response')
  expect(await readText(page)).toBe('<h1>Hello</h1>')
  expect(await (await fetch(`${edge.url}/`)).text()).toContain('<title>')
  const isStoredAt = await store(edge.url, 'crash')

  await edge.kill()

  // Renaming the application must not hide its data.
  app.write('package.json', JSON.stringify({ name: 'renamed', type: 'module' }))
  await app.run('vite', 'build')
  await edge.up()
  expect(edge.settings).toEqual(settings)
  await isStoredAt(edge.url)

  const second = await app.runWith({}, 'serve', '--data', edge.data, '--listen', '127.0.0.1:0')
  expect(second).toEqual({ ok: false, output: expect.stringContaining('Another server is using') })
  await openRoom(edge.url, [{}, {}])
  expect(await edge.terminate()).toBe(0)
  await expect(fetch(edge.url)).rejects.toThrow()
})

it('removes empty databases, but none that is open or has data', needs('Linux'), async () => {
  await using edge = await serve()
  const isStoredAt = await store(edge.url, 'sweep')
  await openRoom(edge.url, [{}])

  // After this, the data is only in write-ahead logs, beside databases that look empty.
  await edge.kill()
  const folder = join(edge.data, 'state/waypost-SignalingRoom')
  const files = () =>
    globSync(`${'?'.repeat(64)}.sqlite`, { cwd: folder }).map((name) => join(folder, name))
  const [room = ''] = files()

  /**
   * Opening this many rooms would take too long, so we copy the file that one has left behind.
   */
  const litter = () => {
    for (let index = 0; index < 1_200; index++) {
      copyFileSync(room, join(folder, `${`${index}`.padStart(64, '0')}.sqlite`))
    }
  }

  litter()
  const descriptor = openSync(room, 'r')
  const holder = spawn('cat', { stdio: ['pipe', 'ignore', 'ignore', descriptor] })
  closeSync(descriptor)
  onTestFinished(() => void holder.kill('SIGKILL'))
  await removeEmptyDatabases(join(edge.data, 'state'), holder)
  expect(files()).toContain(room)
  expect(files().length).toBeLessThan(500)

  // The process can exit only if it was resumed.
  holder.stdin?.end()
  await once(holder, 'exit')

  litter()
  await edge.up()
  await expect.poll(() => files().length, { timeout: 60_000 }).toBeLessThan(500)
  await isStoredAt(edge.url)
})

it('refuses to start beside the workerd of a command that was killed', needs('Linux'), async () => {
  await using edge = await serve()
  process.kill(edge.pid, 'SIGKILL')
  const start = async () =>
    (await app.runWith({}, 'serve', '--data', edge.data, '--listen', '127.0.0.1:0')).output
  await expect
    .poll(start, { timeout: 60_000 })
    .toMatch(/earlier server is still using.*kill -9 \d+/s)
})

it('passes the named variables to functions, and drops a refused socket that keeps sending', async () => {
  const env = {
    IDENTITY_SECRET: 'a',
    WAYPOST_VARS: 'OWN',
    OWN: 'b',
    OTHER: 'c',
    EDGE_ORIGINS: 'https://app.example.org',
  }

  await using edge = await serve([], env)
  const me = await getJson(`${edge.origin}/api/me`, { 'CF-IPCountry': 'XX' })
  expect(me.body).toMatchObject({ country: null, vars: ['a', 'b', null] })
  const unproxied = await getJson(`${edge.url}/v1/address`, { Host: 'app.example.org' })
  expect(JSON.stringify(unproxied.body)).toContain('--proxy')

  const socket = connect(edge.port, '127.0.0.1').on('error', () => {})
  const headers = [
    'Host: localhost',
    'Upgrade: websocket',
    'Connection: Upgrade',
    'Sec-WebSocket-Version: 13',
    `Sec-WebSocket-Key: ${'A'.repeat(22)}==`,
  ]

  socket.write(`GET /edge/v1/rooms/a HTTP/1.1\r\n${headers.join('\r\n')}\r\n\r\n`)
  expect(`${await once(socket, 'data')}`).toMatch(/^HTTP\/1.1 101/)

  // This begins a message of 16 MiB, and never finishes it.
  socket.resume().write(Buffer.from(`82ff0000000001000000${'00'.repeat(100)}`, 'hex'))
  await expect.poll(() => socket.destroyed, { timeout: 30_000 }).toBe(true)
  await expect.poll(() => edge.output).toContain('dropped a refused WebSocket')
})

it('keeps rooms working while request bodies are unfinished, and ends those requests', async () => {
  await using edge = await serve(['--proxy', '127.0.0.1'])
  const statuses = Array.from({ length: 100 }, async () => {
    const headers = { 'Content-Length': 225, 'X-Forwarded-For': '203.0.113.1' }
    const unfinished = request(`${edge.url}/v1/passes`, { method: 'POST', headers })
    onTestFinished(() => void unfinished.destroy())
    unfinished.on('error', () => {}).flushHeaders()
    const [response] = await once(unfinished, 'response')

    return response.statusCode
  })

  expect(await Promise.race(statuses)).toBe(429)
  await openRoom(edge.url, [{}, {}])

  const timeouts = (await Promise.all(statuses)).filter((status) => status === 408)
  expect(timeouts).toHaveLength(SLOW_BODIES_PER_ADDRESS_MAX)
})

it('passes on the refusal of a large body that is still being sent', async () => {
  await using edge = await serve()
  const init = { method: 'POST', body: new Uint8Array(600_000) }

  for (let count = 0; count < 20; count++) {
    expect((await fetch(`${edge.url}/v1/passes`, init)).status).toBe(413)
  }
})

it('bounds the memory that unfinished messages hold', needs('Linux'), async () => {
  await using edge = await serve()
  const children = readFileSync(`/proc/${edge.pid}/task/${edge.pid}/children`, 'utf8')
  const residentMb = () =>
    [edge.pid, ...children.trim().split(' ')]
      .map((pid) => /VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1])
      .reduce((sum, kilobytes) => sum + Number(kilobytes) / 1_000, 0)
  await openRoom(edge.url, [{}, {}])
  const beforeMb = residentMb()

  // Each socket sends 31 MiB of a message of 32 MiB.
  const header = Buffer.from('82ff0000000001fffff000000000', 'hex')
  const payload = Buffer.alloc(31 * 2 ** 20)

  for (let count = 0; count < 20; count++) {
    const offered = await createSubprotocols(newJoin(), {
      secret: edge.settings.PASS_SECRET as string,
    })
    const upgrade = get(`${edge.url}/v1/rooms/room${count}`, {
      headers: { ...UPGRADE_HEADERS, 'Sec-WebSocket-Protocol': offered.join() },
    })
    const [, socket] = await once(upgrade, 'upgrade')
    onTestFinished(() => socket.destroy())
    socket.on('error', () => {}).write(header)
    await new Promise((resolve) => socket.write(payload, resolve))
  }

  const grownMb = residentMb() - beforeMb
  console.log(`620 MiB of unfinished messages added ${Math.round(grownMb)} MB`)
  expect(grownMb).toBeLessThan(250)
  expect(edge.output).not.toContain('refused')
  await openRoom(edge.url, [{}, {}])
})

it('limits clients by their real address, and believes forwarding headers only from a declared proxy', async () => {
  // macOS has only one IPv4 loopback address, so one edge trusts that address and another does not.
  const env = { RATE_ADDRESS_PER_SECOND: '1' }
  await using proxied = await serve(['--proxy', '127.0.0.1,10.0.0.0/8'], env)
  await using direct = await serve(['--proxy', '10.0.0.0/8'], env)

  const seenAs = async (edge: ServedEdge, forwarded: string) => {
    const headers = {
      'X-Forwarded-For': forwarded,
      'X-Forwarded-Proto': 'https',
      'CF-Connecting-IP': '192.0.2.66',
    }

    const { address, url } = (await getJson(`${edge.origin}/api/me`, headers)).body as Record<
      string,
      string
    >

    return `${address} ${url?.split(':')[0]}`
  }

  expect(await seenAs(direct, '192.0.2.1')).toBe('127.0.0.1 http')
  await expect.poll(() => direct.output).toContain('add --proxy 127.0.0.1')
  expect(await seenAs(proxied, '192.0.2.1')).toBe('192.0.2.1 https')
  expect(await seenAs(proxied, '192.0.2.66, 192.0.2.1:4711, 10.1.2.3')).toBe('192.0.2.1 https')
  expect(await seenAs(proxied, '10.1.2.3, [2001:db8::1]:4711')).toBe('2001:db8::1 https')

  /** Returns how many of 40 requests were refused. */
  const flood = async (edge: ServedEdge, claimed: (index: number) => string) => {
    const requests = Array.from({ length: 40 }, (_, index) =>
      getJson(`${edge.url}/v1/address`, {
        'X-Forwarded-For': claimed(index),
        'CF-Connecting-IP': `192.0.2.${index}`,
      }),
    )

    return (await Promise.all(requests)).filter(({ status }) => status === 429).length
  }

  expect(await flood(proxied, (index) => `198.51.100.${index}`)).toBe(0)
  expect(await flood(proxied, (index) => `198.51.100.${index}, 203.0.113.1`)).toBeGreaterThan(0)
  expect(await flood(direct, (index) => `198.51.100.${index}`)).toBeGreaterThan(0)
})

it('restores backups in both directions between itself and the imitation of Cloudflare', async () => {
  const cloud = await LocalEdge.start({
    vars: { ADMIN_TOKEN },
    cloud: { plan: 'paid' },
    onLog: () => {},
  })

  onTestFinished(() => cloud.stop())
  await using edge = await serve([], { ADMIN_TOKEN })
  const file = join(app.folder, 'backup.gz')

  for (const [source, target, text] of [
    [cloud.url, edge.url, 'out'],
    [edge.url, cloud.url, 'back'],
  ] as const) {
    const isStoredAt = await store(source, text)
    expect((await runCli(['backup', source, file])).output).toMatch(/^Saved/)
    expect((await runCli(['restore', target, file])).output).toMatch(/^Restored [1-9]/)
    await isStoredAt(target)
  }
})

it('runs a folder with only the edge, with a data folder behind a symbolic link as systemd creates it', async () => {
  const own = new ExampleApp('edge')
  onTestFinished(() => own.remove())
  mkdirSync(join(own.folder, 'private/deeper/data'), { recursive: true })
  symlinkSync('private/deeper/data', join(own.folder, 'data'))
  await using edge = await serve(['--data', 'data'], {}, own)
  expect(await (await fetch(`${edge.url}/`)).text()).toContain('<title>Waypost</title>')
  await openRoom(edge.url, [{}, {}])
})

it.each([
  [['--proxy', 'caddy'], {}, '"caddy" is not a list of IP addresses'],
  [['--listen', '8080'], {}, 'is not an address with a port'],
  [['--cluster', 's3://bucket'], {}, '--cluster and --node must be used together'],
  [
    ['--cluster', 's3://bucket', '--node', '127.0.0.1:0', '--data', 'node'],
    {},
    'need the same PASS_SECRET',
  ],
  [[], { ROOM_PEERS_MAX: 'many' }, 'ROOM_PEERS_MAX'],
  [['--data', 'worker.ts'], {}, 'worker.ts cannot be written'],
  [[], { ALERT_URL: 'http://10.0.0.5/hook' }, 'ALERT_URL is a private address'],
  [[], { COUNTRIES: '!XX' }, 'COUNTRIES works only on Cloudflare'],
  [[], { TURN_URLS: 'turn:turn.example.org' }, 'TURN_SECRET is not'],
])('refuses to start with %j and %j', async (args, env, message) => {
  expect(await app.runWith(env, 'serve', ...args)).toEqual({
    ok: false,
    output: expect.stringContaining(message),
  })
})

it('asks for a build, and starts an app that is closed in development only with a TOKEN_SECRET', async () => {
  const closed = new ExampleApp('chat')
  onTestFinished(() => closed.remove())
  closed.write('.dev.vars', `TOKEN_SECRET=${TEST_SECRET}\n`)
  expect((await closed.runWith({}, 'serve')).output).toContain('Run `vite build` first')
  await closed.run('vite', 'build')

  expect(await closed.runWith({}, 'serve', '--listen', '127.0.0.1:0')).toEqual({
    ok: false,
    output: expect.stringContaining('would be open to everyone'),
  })

  await using edge = await serve([], { TOKEN_SECRET: TEST_SECRET }, closed)
  expect(await (await fetch(edge.origin)).text()).toMatch(/src="\/assets\/.*\.js"/)
  expect(await (await fetch(`${edge.url}/`)).text()).toContain('<title>Waypost</title>')
})

/** Returns a code block in this language on a page of the documentation. */
const blockOf = (page: string, language: string, index = 0) =>
  readFileSync(join(root, 'docs', page), 'utf8')
    .split(`\`\`\`${language}\n`)
    [index + 1]?.split('```')[0] ?? ''

/**
 * Makes Caddy sign its own certificates, stay on loopback, and leave the machine's trust store
 * alone.
 */
const CADDY_OPTIONS =
  '{\nadmin off\nlocal_certs\nskip_install_trust\nauto_https disable_redirects\ndefault_bind 127.0.0.1\n}\n'

function runUntilTestEnds(program: string, ...args: string[]): void {
  const child = spawn(findProgram(program) ?? program, args, {
    cwd: app.folder,
    env: { PATH: process.env.PATH, HOME: app.folder },
    stdio: 'ignore',
  })

  const exited = once(child, 'exit')
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await exited
  })
}

it(
  'works behind Caddy and with coturn, as documented',
  needs('Caddy', 'coturn', 'curl'),
  async () => {
    const [tlsPort, turnPort] = [await freePort(), await freePort()]
    const origin = `https://app.example.org:${tlsPort}`
    const settings = blockOf('guides/self-hosting.md', 'ini').replaceAll(
      'app.example.org:3478',
      `127.0.0.1:${turnPort}`,
    )
    const env = Object.fromEntries(
      [...settings.matchAll(/^(\w+)=(.*)$/gm)].map(([, name = '', value = '']) => [name, value]),
    )

    await using edge = await serve(['--proxy', '127.0.0.1'], {
      ...env,
      EDGE_ORIGINS: origin,
    })

    const turn = blockOf('operations.md', 'conf').replace(
      /^(tls-listening-port|cert|pkey)=.*$/gm,
      '',
    )
    app.write('turnserver.conf', turn.replace('3478', `${turnPort}`))
    const local = [
      '--listening-ip=127.0.0.1',
      '--relay-ip=127.0.0.1',
      '--pidfile=',
      '--log-file=stdout',
      '--userdb=turn.db',
    ]

    runUntilTestEnds('turnserver', '-c', join(app.folder, 'turnserver.conf'), ...local)

    // `doctor` calls Caddy as localhost, because it cannot be told where another name leads.
    const site = blockOf('guides/self-hosting.md', 'caddyfile').replace('8787', `${edge.port}`)
    app.write(
      'Caddyfile',
      CADDY_OPTIONS + site.replace('app.example.org', `${origin}, localhost:${tlsPort}`),
    )
    runUntilTestEnds('caddy', 'run')

    const authority = join(app.folder, '.local/share/caddy/pki/authorities/local/root.crt')
    await expect.poll(() => existsSync(authority)).toBe(true)
    const curl = [
      '--cacert',
      authority,
      '--noproxy',
      '*',
      '--interface',
      '127.0.0.9',
      '--resolve',
      `app.example.org:${tlsPort}:127.0.0.1`,
    ]

    const forged = ['-H', 'X-Forwarded-For: 192.0.2.66', '-H', 'CF-Connecting-IP: 192.0.2.66']
    await expect
      .poll(
        async () =>
          (
            await promisify(execFile)(findProgram('curl') ?? 'curl', [
              ...curl,
              ...forged,
              `${origin}/edge/v1/address`,
            ])
          ).stdout,
      )
      .toBe('{"address":"127.0.0.9"}')

    const doctor = await runCli(['doctor', `https://localhost:${tlsPort}/edge`], {
      NODE_EXTRA_CA_CERTS: authority,
    })
    expect(doctor).toEqual({ code: 0, output: expect.stringMatching(/TURN: Works/) })
  },
)

it('moves into a cluster behind Caddy, and out again after a node and its disk are lost', {
  ...needs('Caddy', 'SeaweedFS'),
  timeout: 300_000,
}, async () => {
  const bucket = await startBucket(join(app.folder, 'bucket.log'))
  onTestFinished(bucket.stop)
  await using single = await serve([], { ADMIN_TOKEN })
  const env = {
    ...bucket.env,
    ADMIN_TOKEN,
    PASS_SECRET: TEST_SECRET,
    WORKERD_CLUSTER_KEY: TEST_SECRET,
  }

  const startNode = () =>
    serve(['--cluster', bucket.url, '--node', '127.0.0.1:0', '--proxy', '127.0.0.1'], env)
  await using first = await startNode()
  const file = join(app.folder, 'cluster.gz')
  const isStoredAt = await store(single.url, 'cluster')
  expect((await runCli(['backup', single.url, file])).output).toMatch(/^Saved/)
  expect((await runCli(['restore', first.url, file])).output).toMatch(/^Restored [1-9]/)

  // The first node has run every object, so the second can get them only from the bucket.
  await using second = await startNode()
  await first[Symbol.asyncDispose]()
  const origin = `http://127.0.0.1:${await freePort()}`
  const ports = [first.port, second.port, await freePort()]
  const site = blockOf('guides/self-hosting.md', 'caddyfile', 1).replace(
    /10\.0\.0\.(\d):8787/g,
    (_, node) => `127.0.0.1:${ports[node - 1]}`,
  )
  app.write('Caddyfile', CADDY_OPTIONS + site.replace('app.example.org', origin))
  runUntilTestEnds('caddy', 'run')
  await expect
    .poll(async () => (await runCli(['backup', `${origin}/edge`, file])).output, {
      timeout: 120_000,
    })
    .toMatch(/^Saved/)

  await openRoom(`${origin}/edge`, [{}, {}])

  await using last = await serve([], { ADMIN_TOKEN })
  expect((await runCli(['restore', last.url, file])).output).toMatch(/^Restored [1-9]/)
  await isStoredAt(last.url)
  expect(await second.terminate()).toBe(0)
})
