// Tests what `npx waypost doctor` reports about edges and networks.

import { once } from 'node:events'
import { createServer } from 'node:http'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { type DoctorOptions, doctor } from '../../../cli/features/doctor/index.ts'
import { createToken } from '../../../client/features/server/index.ts'
import { type Mapping, StunServer } from '../../support/network/stun-server.ts'
import { TURN_SECRET, TurnServer } from '../../support/network/turn-server.ts'
import { needs } from '../../support/requirements.ts'
import { freePort, LocalEdge } from '../../support/servers/local-edge.ts'

const BEHIND_NAT: Mapping = { address: '198.51.100.1', port: 4000 }

let edge: LocalEdge
const servers: StunServer[] = []
beforeAll(async () => {
  servers.push(
    await StunServer.start(BEHIND_NAT),
    await StunServer.start({ ...BEHIND_NAT, port: 5000 }),
  )
  edge = await LocalEdge.start({
    vars: { ICE_SERVERS: JSON.stringify([{ urls: servers.map(({ url }) => url) }]) },
  })
})
afterAll(async () => {
  await edge?.stop()
  await Promise.all(servers.map((server) => server.stop()))
})

/** Returns what the doctor prints. */
async function examine(url: string, options?: DoctorOptions): Promise<string> {
  let output = ''
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((text) => {
    output += text
    return true
  })
  await doctor(url, { silenceMs: 0, ...options }).finally(() => write.mockRestore())

  return output
}

it('the doctor sends a message through the edge and reports the NAT type', async () => {
  using log = vi.spyOn(console, 'error')
  const output = await examine(edge.url)
  expect(log).not.toHaveBeenCalled()
  expect(output).toMatch(/\[ok\] Send a message: .* \([\d,]+ ms\)/)
  expect(output).toMatch(/TURN: This edge has no TURN server/)
  expect(output).toMatch(/NAT: The NAT is symmetric/)
  expect(output).toContain('This machine connects')
})

it('the doctor tests the credentials of a TURN server', needs('coturn'), async () => {
  const server = await TurnServer.start()
  try {
    const vars = { TURN_URLS: server.url, ICE_SERVERS: '[]' }
    await edge.restart({ ...vars, TURN_SECRET })
    expect(await examine(edge.url)).toContain('TURN: Works')

    await edge.restart({ ...vars, TURN_SECRET: 'another-secret' })
    await expect(examine(edge.url)).rejects.toThrow('"TURN" failed. The server refuses')
  } finally {
    await server.stop()
  }
})

it('the doctor works on a closed edge, and never blames the network for a refusal', async () => {
  const TOKEN_SECRET = 'a-secret-of-at-least-thirty-two-characters'
  const ADMIN_TOKEN = 'an-admin-token-of-thirty-two-characters'
  await edge.restart({ TOKEN_SECRET, ADMIN_TOKEN, ICE_SERVERS: '[]' })
  onTestFinished(() => void vi.unstubAllEnvs())

  // In the repository's root, the doctor would find the secrets that `npm start` has left there.
  const folder = process.cwd()
  process.chdir(import.meta.dirname)
  onTestFinished(() => process.chdir(folder))

  await expect(examine(edge.url)).rejects.toMatchObject({
    message: expect.stringContaining('cannot be checked without access'),
    hint: expect.stringContaining('WAYPOST_TOKEN'),
  })

  vi.stubEnv('TOKEN_SECRET', TOKEN_SECRET)
  vi.stubEnv('ADMIN_TOKEN', ADMIN_TOKEN)
  const withSecrets = await examine(edge.url)
  expect(withSecrets).toContain('This machine connects')
  expect(withSecrets).not.toMatch(/\[skipped\]|thirty-two|eyJ|#waypost=/)

  vi.stubEnv('ADMIN_TOKEN', '')
  vi.stubEnv('WAYPOST_TOKEN', await createToken(TOKEN_SECRET, { userId: 'ada', rooms: ['team-*'] }))
  await expect(examine(edge.url)).rejects.toMatchObject({
    message: expect.stringContaining('refuses the token'),
    hint: expect.stringContaining('--room'),
  })

  const withToken = await examine(edge.url, { room: 'team-doctor' })
  expect(withToken).toContain('[ok] Send a message')
  expect(withToken).toContain('[ok] Read the DHT record')
  expect(withToken).toContain('[skipped] Send mail: It would register a new identity')
  expect(withToken).toContain('[skipped] Read the health API')
})

it('the doctor explains how to start an edge if none is running locally', async () => {
  await expect(doctor(`http://localhost:${await freePort()}`)).rejects.toMatchObject({
    message: expect.stringContaining('No answer (ECONNREFUSED)'),
    hint: expect.stringContaining('npm run dev'),
  })
})

it('the doctor says so if something other than an edge answers', async () => {
  await using site = createServer((_, response) => response.end('<h1>Welcome</h1>'))
  const port = await freePort()
  await once(site.listen(port, '127.0.0.1'), 'listening')

  await expect(doctor(`http://127.0.0.1:${port}`)).rejects.toThrow('not from a Waypost edge')
})

it("the doctor names Cloudflare's error if the Worker crashes", async () => {
  await using site = createServer((_, response) => response.writeHead(500).end('error code: 1101'))
  const port = await freePort()
  await once(site.listen(port, '127.0.0.1'), 'listening')

  await expect(doctor(`http://127.0.0.1:${port}`, { isNew: true })).rejects.toThrow('error 1101')
})
