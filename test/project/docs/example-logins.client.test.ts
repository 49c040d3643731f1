// Runs the server code of the tutorial and of the workspace example, which people copy, and attacks
// their logins. The code runs in Node, and calls a real edge by its URL.

import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { build } from 'esbuild'
import type { Hono } from 'hono'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import { root } from '../../../scripts/paths.ts'
import { openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { closeErrorOf, deviceDirectory, IDENTITY_SECRET } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

const ORIGIN = 'https://team.example'
const TEAM = JSON.stringify({ ada: 'ada-password', bob: 'bob-password' })
const ENV = {
  TOKEN_SECRET,
  IDENTITY_SECRET,
  SESSION_SECRET: 'the secret that signs the cookies of this test',
  ADMIN_TOKEN: 'the-admin-token',
  USERS: TEAM,
}

const read = (path: string) => readFileSync(join(root, path), 'utf8')
const [tutorialCode = ''] = /^\/\/ worker\.ts\n[^`]*/m.exec(read('docs/tutorial.md')) ?? []
const folder = mkdtempSync(join(tmpdir(), 'waypost-logins-'))

let edge: LocalEdge
const apps = {} as Record<'tutorial' | 'workspace', Hono>

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
  apps.tutorial = await loadApp('tutorial', tutorialCode)
  apps.workspace = await loadApp('workspace', read('examples/workspace/worker.ts'))
})

afterAll(async () => {
  await edge.stop()
  rmSync(folder, { recursive: true })
})

async function loadApp(name: string, code: string): Promise<Hono> {
  const outfile = join(folder, `${name}.mjs`)
  const server = pathToFileURL(join(root, 'client/features/server/index.ts')).href

  // The mounted edge runs only in workerd, so we remove its lines.
  const contents = code
    .replace(/^.*('waypost\/edge|\bmount\().*$/gm, '')
    .replace("'waypost/server'", JSON.stringify(server))
    .replaceAll('createBackend(c.env)', `createBackend(c.env, { edge: '${edge.url}' })`)

  await build({
    stdin: { contents, loader: 'ts', resolveDir: join(root, 'examples/workspace') },
    bundle: true,
    format: 'esm',
    external: [server],
    outfile,
  })

  return (await import(pathToFileURL(outfile).href)).default
}

async function post(app: Hono, path: string, body: object, headers: object, env = ENV) {
  const init = { method: 'POST', body: JSON.stringify(body), headers: { ...headers } }
  return app.request(ORIGIN + path, init, env)
}

/** Posts plain text, as the app's own page does, and as a form on another site can. */
function logIn(app: Hono, user: string, headers: object = { Origin: ORIGIN }) {
  return post(app, '/api/login', { user, userId: user, password: `${user}-password` }, headers)
}

/** Returns the headers with which a page calls the login handler after this login. */
function sessionOf(login: Response) {
  const [Cookie = ''] = (login.headers.get('Set-Cookie') ?? '').split(';')
  return { Cookie, 'Content-Type': 'application/json' }
}

async function askHandler(app: Hono, session: object): Promise<number> {
  return (await post(app, '/api/waypost', { action: 'connect' }, session)).status
}

describe.each([
  ['tutorial', 7],
  ['workspace', 30],
] as const)('the login of the %s', (name, lifetimeDays) => {
  it.each([
    [lifetimeDays - 1, 200],
    [lifetimeDays + 1, 401],
  ])('answers a cookie that is %i days old with %i', async (ageDays, status) => {
    const clock = freezeClock(Date.now() - ageDays * DAY_MS)
    const login = await logIn(apps[name], 'ada').finally(() => clock.release())

    expect(await askHandler(apps[name], sessionOf(login))).toBe(status)
  })

  it.each([
    { Origin: 'https://evil.example', 'Sec-Fetch-Site': 'cross-site' },
    { Origin: 'https://blog.team.example', 'Sec-Fetch-Site': 'same-site' },
    { Origin: 'null' },
  ])('refuses a form from $Origin', async (headers) => {
    const response = await logIn(apps[name], 'ada', headers)

    expect([response.status, response.headers.get('Set-Cookie')]).toEqual([403, null])
  })

  it('refuses a large body instead of parsing it', async () => {
    const body = new Array(100_000).fill({})
    const response = await post(apps[name], '/api/login', body, { Origin: ORIGIN })

    expect(response.status).toBe(413)
  })
})

it("lets only the admin remove someone from the tutorial's team, whose open page then closes", async () => {
  const app = apps.tutorial
  const env = { ...ENV }
  const session = sessionOf(await logIn(app, 'bob'))
  const auth = async (init: RequestInit) =>
    app.request(`${ORIGIN}/api/waypost`, { ...init, headers: session }, env)
  const bob = await openClient(edge.url, { auth, directory: deviceDirectory(1) })
  await bob.room('team').ready
  const closing = closeErrorOf(bob)

  const erase = async (headers: object) =>
    (await post(app, '/api/erase', { user: 'bob' }, { ...session, ...headers }, env)).status
  const asAdmin = { Authorization: `Bearer ${ENV.ADMIN_TOKEN}` }
  expect(await erase({})).toBe(401)
  expect(await erase({ Authorization: 'Bearer guessed' })).toBe(401)
  expect(await erase(asAdmin)).toBe(409)

  env.USERS = JSON.stringify({ ada: 'ada-password' })
  expect(await erase(asAdmin)).toBe(204)
  expect(await closing).toMatchObject({ code: 'signed-out' })

  // His old cookie stays useless, even if he joins the team again.
  expect(await askHandler(app, session)).toBe(401)
})
