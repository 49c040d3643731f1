// `npm run install:platforms` installs what the conformance suite needs besides Chromium and Node:
// Debian's builds of Firefox and WebKitGTK, and the pinned releases of Bun and Deno. It fails if
// any of them is still missing afterwards, so that CI cannot skip one unnoticed.
//
// If it can, it also installs the NAT emulator's tools, and fetches Debian's Caddy, coturn and
// miniupnpd. It only unpacks those three, because installing them would start servers on this
// machine, now and after every boot.

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync } from 'node:fs'
import {
  EMULATOR_PACKAGES,
  findProgram,
  missingPlatforms,
  type PlatformName,
  RUNTIMES_FOLDER,
  SERVERS_FOLDER,
} from '../test/support/platforms/programs.ts'

const DEBIAN_PACKAGES: Partial<Record<PlatformName, readonly string[]>> = {
  Firefox: ['firefox-esr'],
  WebKit: ['webkit2gtk-driver', 'xvfb'],
}

/** The package of each program that is only unpacked. */
const SERVER_PACKAGES = {
  caddy: 'caddy',
  turnserver: 'coturn',
  miniupnpd: 'miniupnpd-nftables',
  curl: 'curl',
}

/**
 * Returns the command's output, or undefined if it failed. Its errors are printed, and what is
 * still missing is reported at the end.
 */
function run(command: string, ...args: string[]): string | undefined {
  console.log(command, ...args)
  const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive' }
  const options = { cwd: SERVERS_FOLDER, env, encoding: 'utf8', maxBuffer: Infinity } as const
  mkdirSync(SERVERS_FOLDER, { recursive: true })

  const { status, stdout } = spawnSync(command, args, {
    ...options,
    stdio: ['ignore', 'pipe', 'inherit'],
  })

  return status === 0 ? stdout : undefined
}

const missingServers = () =>
  Object.entries(SERVER_PACKAGES).flatMap(([program, name]) => (findProgram(program) ? [] : [name]))

const missingEmulatorTools = () =>
  Object.entries(EMULATOR_PACKAGES)
    .filter(([program]) => !(program in SERVER_PACKAGES) && findProgram(program) === undefined)
    .flatMap(([, names]) => names.split(' '))

// This comes first, because it empties the folder that the servers are unpacked in.
run('npm', 'ci', '--prefix', RUNTIMES_FOLDER, '--no-audit')
const browsers = (await missingPlatforms()).flatMap((name) => DEBIAN_PACKAGES[name] ?? [])
const packages = [...browsers, ...missingEmulatorTools()]
const servers = missingServers()
if (
  packages.length + servers.length > 0 &&
  process.getuid?.() === 0 &&
  existsSync('/usr/bin/apt-get')
) {
  run('apt-get', 'update')

  if (packages.length > 0) {
    run('apt-get', 'install', '-y', '--no-install-recommends', ...packages)
  }

  for (const name of servers) {
    run('apt-get', 'download', '-o', 'APT::Sandbox::User=root', name)
  }

  for (const file of readdirSync(SERVERS_FOLDER).filter((name) => name.endsWith('.deb'))) {
    const libraries = run('dpkg-deb', '--field', file, 'Depends')?.trim() ?? ''

    // A program without its libraries would make the tests fail instead of being skipped.
    if (run('apt-get', 'satisfy', '-y', '--no-install-recommends', libraries) !== undefined) {
      run('dpkg-deb', '--extract', file, '.')
    }
  }
}
if (missingServers().length > 0) {
  console.warn(
    `Some tests of self-hosting and NATs will be skipped. They need: ${missingServers().join(', ')}.`,
  )
}

const missing = await missingPlatforms()
for (const name of missing) {
  const names = DEBIAN_PACKAGES[name]?.join(' ')
  const remedy = names ? `On Debian, run \`sudo apt-get install ${names}\`. Elsewhere, set` : 'Set'
  console.error(
    `${name} could not be installed. ${remedy} WAYPOST_${name.toUpperCase()} to its executable.`,
  )
}
process.exit(missing.length === 0 ? 0 : 1)
