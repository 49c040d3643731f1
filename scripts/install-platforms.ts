// `npm run install:platforms` installs what the conformance suite needs besides Chromium and Node: Debian's builds of Firefox and WebKitGTK,
// and the pinned releases of Bun and Deno. It fails if any of them is still missing afterwards, so that CI cannot skip one unnoticed.

import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { missingPlatforms, type PlatformName, RUNTIMES_FOLDER } from '../test/support/platforms/programs.ts'

const DEBIAN_PACKAGES: Partial<Record<PlatformName, readonly string[]>> = {
  Firefox: ['firefox-esr'],
  WebKit: ['webkit2gtk-driver', 'xvfb'],
}

function run(command: string, ...args: string[]): void {
  console.log(command, ...args)
  const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive' }
  spawnSync(command, args, { cwd: RUNTIMES_FOLDER, env, stdio: ['ignore', 'ignore', 'inherit'] })
}

const packages = (await missingPlatforms()).flatMap((name) => DEBIAN_PACKAGES[name] ?? [])
if (packages.length > 0 && process.getuid?.() === 0 && existsSync('/usr/bin/apt-get')) {
  run('apt-get', 'update')
  run('apt-get', 'install', '-y', '--no-install-recommends', ...packages)
}
run('npm', 'ci', '--prefix', RUNTIMES_FOLDER, '--no-audit')

const missing = await missingPlatforms()
for (const name of missing) {
  const names = DEBIAN_PACKAGES[name]?.join(' ')
  const remedy = names ? `On Debian, run \`sudo apt-get install ${names}\`. Elsewhere, set` : 'Set'
  console.error(`${name} could not be installed. ${remedy} WAYPOST_${name.toUpperCase()} to its executable.`)
}
process.exit(missing.length === 0 ? 0 : 1)
