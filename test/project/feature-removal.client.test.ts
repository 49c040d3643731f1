// Deletes each client feature, together with the features that depend on it, from a copy of the repository. The copy must still compile,
// and two clients built from it must still exchange a message.

// @module-tag slow

import { spawnSync } from 'node:child_process'
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { LocalEdge } from '../support/local-edge.ts'
import { copyWithout, featuresOf } from './copy-without.ts'

let edge: LocalEdge
const folders: string[] = []

beforeAll(async () => {
  edge = await LocalEdge.start()
}, 90_000)
afterAll(async () => {
  for (const folder of folders) rmSync(folder, { recursive: true, force: true })
  await edge?.stop()
})

const LAYERS = ['client']

const CHAT = `
import { connect } from './client/index.ts'
const [alice, bob] = [await connect(process.argv[2]), await connect(process.argv[2])]
const room = await bob.join('room')
const received = new Promise((resolve) => room.channel('chat').on('message', resolve))
await (await alice.join('room')).channel('chat').send('hello')
console.log(await received)
await Promise.all([alice.close(), bob.close()])
`

it.each(featuresOf(LAYERS))(
  'without %s, the client compiles and two clients exchange a message',
  (feature) => {
    const copy = copyWithout([feature], LAYERS)
    folders.push(copy)
    expect(existsSync(join(copy, 'client', feature))).toBe(false)
    const options = { cwd: copy, encoding: 'utf8', timeout: 60_000 } as const
    const run = (...args: string[]) => spawnSync(process.execPath, args, options)
    const tsc = join('node_modules', 'typescript', 'bin', 'tsc')
    expect(run(tsc, '-p', 'client', '--pretty', 'false', '--singleThreaded').stdout).toBe('')
    writeFileSync(join(copy, 'chat.ts'), CHAT)
    const { stdout, stderr } = run('chat.ts', edge.url)
    expect(stdout, stderr).toBe('hello\n')
  },
)
