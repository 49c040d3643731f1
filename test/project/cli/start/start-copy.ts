// Runs the script of `npm start` in a copy of the repository, which a test can edit.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { onTestFinished } from 'vitest'
import { installFolder } from '../../../../scripts/install-folder.ts'
import { root } from '../../../../scripts/paths.ts'
import { freePort } from '../../../support/servers/local-edge.ts'

const NOT_COPIED = ['.git', '.wrangler', 'dist', 'node_modules']

interface CopyOptions {
  readonly devVars?: string
  /** Folders with packages of their own, which the copy borrows instead of installing them. */
  readonly packageFolders?: readonly string[]
}

export async function startCopy({ devVars = '', packageFolders = [] }: CopyOptions = {}) {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-start-'))
  cpSync(root, folder, { recursive: true, filter: (path) => !NOT_COPIED.includes(basename(path)) })

  packageFolders.forEach(installFolder)

  for (const name of ['.', ...packageFolders]) {
    symlinkSync(join(root, name, 'node_modules'), join(folder, name, 'node_modules'), 'junction')
  }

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

  /** Resolves once the edge runs, however long that takes, and rejects if the script ends first. */
  async function running(): Promise<void> {
    while (!output.includes('Waypost is running')) {
      if (child.exitCode !== null || child.signalCode !== null) {
        throw new Error(`npm start has ended:\n${output}`)
      }

      await Promise.race([once(child.stdout, 'data'), exitCode])
    }
  }

  return { folder, url: `http://localhost:${port}`, child, exitCode, running, output: () => output }
}
