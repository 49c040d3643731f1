// Installs the packages of a folder that has its own lockfile. Such folders hold what `npm start` should not have to download.

import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** Does nothing if the packages are installed and the lockfile has not changed since. */
export function installFolder(folder: string): void {
  const lock = readFileSync(join(folder, 'package-lock.json'))
  const installed = join(folder, 'node_modules', '.installed-lock')
  if (existsSync(installed) && readFileSync(installed).equals(lock)) return
  const shell = process.platform === 'win32'
  const args = ['ci', '--ignore-scripts', '--no-audit']
  const { status } = spawnSync('npm', args, { cwd: folder, stdio: 'inherit', shell })
  if (status !== 0) throw new Error(`\`npm ci\` failed in ${folder}`)
  writeFileSync(installed, lock)
}
