// Runs the commands for blocking a peer in docs/operations.md against a real edge, exactly as written.

import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { peerIdText } from '../../protocol/core/peer-id.ts'
import { root } from '../../scripts/paths.ts'
import { LocalEdge } from '../support/local-edge.ts'

const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'
const PEER = peerIdText(crypto.getRandomValues(new Uint8Array(32)))
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { ADMIN_TOKEN } })
})
afterAll(() => edge.stop())

function commandsIn(section: string): readonly string[] {
  const page = readFileSync(join(root, 'docs', 'operations.md'), 'utf8')
  const text = page.split(`### ${section}\n`)[1]?.split(/^##/m)[0] ?? ''
  const blocks = [...text.matchAll(/```sh\n([\s\S]*?)```/g)].map(([, block]) => block ?? '')
  return blocks.flatMap((block) => block.split(/(?<!\\)\n/).filter((line) => line.trim() !== ''))
}

function run(command: string): string {
  const env = { ...process.env, EDGE: edge.url, ADMIN_TOKEN, PEER }
  return execFileSync('bash', ['-c', command], { env, encoding: 'utf8' })
}

it('docs/operations.md: its commands block a peer, list it, unblock it, and show the audit log', () => {
  const commands = commandsIn('Block a peer')
  expect(commands).toHaveLength(4)
  const [listing, list, nothing, audit] = commands.map(run) as [string, string, string, string]
  const entry = { id: PEER, reason: 'admin', source: 'admin', untilMs: null, note: 'sends spam' }
  expect(JSON.parse(listing)).toMatchObject(entry)
  expect(JSON.parse(list)).toMatchObject({ network: 'default', entries: [entry] })
  expect(nothing).toBe('')
  expect(JSON.parse(audit)).toMatchObject({
    entries: [
      { act: 'unlist', id: PEER },
      { act: 'list', id: PEER },
    ],
  })
  expect(JSON.parse(run(commands[1] as string)).entries).toEqual([])
})
