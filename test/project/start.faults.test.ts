// Runs the script of `npm start` in a copy of the sources, which the test edits.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  cpSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { root } from '../../scripts/paths.ts'
import { freePort } from '../support/local-edge.ts'

const FOLDERS = ['cli', 'client', 'dashboard', 'durable-objects', 'protocol', 'scripts', 'workers']

async function startCopy(devVars = '') {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-start-'))
  for (const name of [...FOLDERS, 'package.json', 'tsconfig.json', 'wrangler.toml']) {
    cpSync(join(root, name), join(folder, name), { recursive: true })
  }
  symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'), 'junction')
  writeFileSync(join(folder, '.dev.vars'), devVars)

  const port = await freePort()
  const child = spawn(process.execPath, ['scripts/start.ts', '--port', `${port}`], { cwd: folder })
  const exitCode = once(child, 'close').then(([code]) => code)
  onTestFinished(async () => {
    child.kill()
    await exitCode
    rmSync(folder, { recursive: true })
  })

  let output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (text) => {
      output += text
    })
  }

  return { folder, url: `http://localhost:${port}`, child, exitCode, output: () => output }
}

/** Replaces the file by renaming another one, as many editors do. */
function save(path: string, text: string): void {
  writeFileSync(`${path}~`, text)
  renameSync(`${path}~`, path)
}

it('serves the dashboard, survives a broken edit, applies the next one, and stops on a signal', async () => {
  const { folder, url, child, exitCode, output } = await startCopy()
  await expect.poll(output).toContain(`Waypost is running at ${url}`)
  expect(await (await fetch(url)).text()).toContain('<title>')

  const path = join(folder, 'workers', 'features.ts')
  const source = readFileSync(path, 'utf8')
  save(path, `${source}\n(`)
  await expect.poll(output).toContain('Waypost cannot restart')
  expect((await fetch(`${url}/health`)).status).toBe(200)

  save(path, `${source}\nconsole.log('the edited Worker runs')`)
  await expect.poll(output).toContain('Restarted with your changes')
  expect(output()).toContain('the edited Worker runs')

  child.kill('SIGTERM')
  expect(await exitCode).toBe(0)
  await expect(fetch(url)).rejects.toThrow()
})

it('names an invalid setting and exits', async () => {
  const { exitCode, output } = await startCopy('ROOM_PEERS_MAX=many\n')

  expect(await exitCode).toBe(1)
  expect(output()).toMatch(/Waypost cannot start: .*ROOM_PEERS_MAX/)
})
