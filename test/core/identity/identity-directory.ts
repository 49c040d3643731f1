// Fixtures for identity tests in Node: a folder per test, processes that use that folder, and a
// minimal server for `createClient()`.

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach } from 'vitest'
import { identitiesIn } from '../../../client/core/identity/identities.ts'
import { openPersistentIdentity } from '../../../client/core/identity/identity-manager.ts'
import type { PersistentIdentity } from '../../../client/index.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { root } from '../../../scripts/paths.ts'
import { logStreams } from '../../support/servers/child-output.ts'

let server: Server
export let url = ''
export let directory = ''
const children: ChildProcess[] = []

beforeAll(async () => {
  const bootstrap = {
    version: { software: '1', wire: WIRE_VERSION },
    network: 'default',
    iceServers: [],
  }

  server = createServer((request, response) => {
    const refused = request.url?.includes('network=refused')
    response.writeHead(refused ? 403 : 200).end(JSON.stringify(refused ? {} : bootstrap))
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))

  const address = server.address()
  url = `http://127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}`
})
afterAll(() => {
  server.closeAllConnections()
  server.close()
})
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'waypost-identities-'))
})
afterEach(async () => {
  for (const child of children.splice(0)) {
    await kill(child)
  }

  rmSync(directory, { recursive: true, force: true })
})

export const here = () => identitiesIn(directory)

/** Creates an identity in the directory, as createClient() does. */
export async function create(name: string, passphrase?: string): Promise<PersistentIdentity> {
  const { identity, release } = await openPersistentIdentity({
    name,
    directory,
    ...(passphrase && { passphrase }),
  })

  await release()
  return { name, id: identity.id, locked: passphrase !== undefined }
}

export const as = (name: string, passphrase?: string) => ({
  identity: passphrase === undefined ? name : { name, passphrase },
  directory,
})

export async function kill(child: ChildProcess): Promise<void> {
  const gone = new Promise((resolve) => child.once('exit', resolve))
  child.kill('SIGKILL')

  if (child.exitCode === null && child.signalCode === null) {
    await gone
  }
}

/**
 * Runs `source` in a child process in which `url` and `directory` are defined. `output` returns the
 * lines that it has printed.
 */
export function program(source: string): { child: ChildProcess; output: () => string[] } {
  const head = `import { connectByRelay } from './test/support/clients/relay-client.ts'
    const [url, directory] = process.argv.slice(1)
    const say = (text) => console.log(text)
  `
  const flags = ['--disable-warning=ExperimentalWarning', '--input-type=module']
  const child = spawn(process.execPath, [...flags, '-e', head + source, url, directory], {
    cwd: root,
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  logStreams(child.stderr)
  children.push(child)

  let text = ''
  child.stdout?.on('data', (chunk: Buffer) => {
    text += chunk.toString()
  })

  return { child, output: () => text.split('\n').slice(0, -1) }
}
