// Makes a fresh clone runnable: installs the dependencies in the lockfile, makes sure that a recent
// Node is available and, with --browser, finds or installs Chromium. This is plain JavaScript
// without dependencies, because it runs on the host's Node (20 or newer) before anything is
// installed. If there is nothing to do, it exits silently within a few milliseconds.
//
// `npm install` runs this with --installed, so that `npx wrangler` works afterwards. That hook is
// `postprepare`, because npm would also run `postinstall` or `prepare` for apps that depend on us.

import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  linkSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { delimiter, dirname, join, relative, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { findBrowser, installBrowser, isBrowserDisabled } from './find-browser.mjs'

const root = join(dirname(fileURLToPath(import.meta.url)), '..')
const windows = process.platform === 'win32'

// The oldest Node that we run the tests on, and the one that we take from conda-forge.
const NODE_VERSION = '26.10.0'

// A downloaded Node stays outside our own node_modules, which `npm ci` empties at the same time.
const nodeProject = join(root, 'scripts', 'node')
const nodeDownloads = join(nodeProject, 'node_modules')
const nodeFile = windows ? 'node.exe' : 'node'

// `npm run` and `npx` prefer this link to the host's Node. Only a complete download gets it.
const nodeLink = join(root, 'node_modules', '.bin', nodeFile)

// If conda-forge takes longer than this, we turn to npm.
const CONDA_TIMEOUT_MS = 180_000

// This file exists until the last step of an installation has succeeded.
const unfinishedMarker = join(root, 'dist', 'installing')

/** @param {string} line */
const say = (line) => process.stderr.write(`setup: ${line}\n`)

/**
 * @param {string} problem
 * @returns {never}
 */
const fail = (problem) => {
  say(problem)
  process.exit(1)
}

// `npm run` puts the `node` from node_modules first in PATH. An installation replaces that binary,
// so npm must run on the host's Node instead.
const hostPath = (process.env.PATH ?? '')
  .split(delimiter)
  .filter((entry) => !entry.endsWith(join('node_modules', '.bin')))
  .join(delimiter)

/**
 * @param {string[]} args
 * @returns {Promise<boolean>} whether npm succeeded
 */
async function npm(args, cwd = root) {
  /** @type {NodeJS.ProcessEnv} */
  const env = { ...process.env, PATH: hostPath }
  // A surrounding `npm start --some-flag` must not leak its flags into this installation.
  for (const name of Object.keys(env)) {
    if (/^npm_(config_global|command|lifecycle)/i.test(name)) {
      delete env[name]
    }
  }

  // On Windows, npm is a batch file, which only a shell can run.
  const command = `npm ${args.join(' ')} --no-audit --no-fund --no-progress --loglevel=error`
  const child = spawn(command, { cwd, stdio: ['ignore', 'ignore', 'inherit'], env, shell: true })
  const [status] = await once(child, 'close')
  return status === 0
}

/**
 * @param {string} path
 * @returns {Record<string, LockEntry> | undefined} the packages listed in a lockfile, keyed by
 * folder
 */
function packagesIn(path) {
  try {
    return JSON.parse(readFileSync(path, 'utf8')).packages
  } catch {
    return undefined
  }
}

/**
 * @typedef {object} LockEntry
 * @property {string} [version]
 * @property {boolean} [optional]
 * @property {string[]} [os]
 * @property {string[]} [cpu]
 * @property {string[]} [libc]
 */

/**
 * Each optional package contains the binary for one platform, so it is expected to be missing on
 * other platforms.
 * @param {LockEntry} entry
 */
function isForThisMachine(entry) {
  if (entry.optional !== true) {
    return true
  }
  if (entry.os === undefined || entry.cpu === undefined || entry.libc !== undefined) {
    return false
  }
  return entry.os.includes(process.platform) && entry.cpu.includes(process.arch)
}

/** @returns {string | undefined} why an installation is needed, if it is */
function whyInstall() {
  const wanted = packagesIn(join(root, 'package-lock.json'))
  if (wanted === undefined) {
    return fail('package-lock.json cannot be read')
  }
  if (existsSync(unfinishedMarker)) {
    return 'the last installation was interrupted'
  }
  // npm writes this file last, so an interrupted installation has none.
  const installed = packagesIn(join(root, 'node_modules', '.package-lock.json'))
  if (installed === undefined) {
    return 'nothing is installed yet'
  }
  for (const [folder, entry] of Object.entries(wanted)) {
    if (folder === '' || !isForThisMachine(entry)) {
      continue
    }
    const name = folder.slice(folder.lastIndexOf('node_modules/') + 'node_modules/'.length)
    if (installed[folder]?.version !== entry.version) {
      return `${name} ${entry.version} is not installed`
    }
    if (!existsSync(join(root, folder))) {
      return `${name} has gone from node_modules`
    }
  }
  return undefined
}

/** @param {string} why */
async function installPackages(why) {
  say(`${why}: running npm ci`)
  mkdirSync(dirname(unfinishedMarker), { recursive: true })
  writeFileSync(unfinishedMarker, '')

  // With scripts, npm would start this file again.
  if (!(await npm(['ci', '--include=dev', '--ignore-scripts']))) {
    throw new Error('npm ci failed with the error above')
  }

  const { allowScripts } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  const allowed = Object.keys(allowScripts).filter((name) => allowScripts[name])
  if (!(await npm(['rebuild', ...allowed]))) {
    throw new Error('an install script failed with the error above')
  }

  rmSync(unfinishedMarker)
}

/**
 * @param {string} command
 * @returns {string} the version that a Node reports, or '' if it does not run
 */
function nodeVersion(command) {
  const env = { ...process.env, PATH: hostPath }
  const { stdout } = spawnSync(command, ['--version'], { encoding: 'utf8', env })
  return /^v([\d.]+)/.exec(stdout ?? '')?.[1] ?? ''
}

/** @param {string} command */
function isRecent(command) {
  return nodeVersion(command).localeCompare(NODE_VERSION, 'en', { numeric: true }) >= 0
}

/** @returns {Promise<string | undefined>} the path of the binary, if it works */
async function nodeFromConda() {
  const prefix = join(nodeDownloads, '.conda')
  const binary = join(prefix, windows ? '' : 'bin', nodeFile)
  const wanted = ['--override-channels', '--channel', 'conda-forge', `nodejs=${NODE_VERSION}`]
  if (spawnSync('micromamba', ['--version']).error !== undefined) {
    return undefined
  }

  const child = spawn('micromamba', ['create', '--yes', '--quiet', '--prefix', prefix, ...wanted], {
    stdio: ['ignore', 'ignore', 'inherit'],
    timeout: CONDA_TIMEOUT_MS,
  })
  const [status] = await once(child, 'close')
  if (status !== 0 || !isRecent(binary)) {
    say('micromamba did not install a working Node: trying npm')
    return undefined
  }

  say(`using Node ${nodeVersion(binary)} from conda-forge`)
  return binary
}

/** @returns {Promise<string | undefined>} the path of the binary, if it works */
async function nodeFromNpm() {
  const args = ['ci', '--include=optional', '--ignore-scripts', '--no-bin-links']
  if (!(await npm(args, nodeProject)) || !existsSync(nodeDownloads)) {
    return undefined
  }

  // npm installs only the package for this platform, and only if it has the hash in the lockfile.
  for (const name of readdirSync(nodeDownloads)) {
    const binary = join(nodeDownloads, name, 'bin', nodeFile)
    if (isRecent(binary)) {
      say(`using Node ${nodeVersion(binary)} from the npm package ${name}, a third party's copy`)
      return binary
    }
  }
  return undefined
}

async function downloadNode() {
  say(`this machine has Node ${nodeVersion('node')}: fetching a newer one for the tools`)
  rmSync(nodeLink, { force: true })
  rmSync(nodeDownloads, { recursive: true, force: true })

  return (await nodeFromConda()) ?? (await nodeFromNpm())
}

/** @param {string} binary */
function linkNode(binary) {
  mkdirSync(dirname(nodeLink), { recursive: true })

  // On Windows, a symbolic link needs special rights.
  if (windows) {
    linkSync(binary, nodeLink)
  } else {
    symlinkSync(relative(dirname(nodeLink), binary), nodeLink)
  }
}

async function ensurePackagesAndNode() {
  const isAfterInstall = process.argv.includes('--installed')
  const why = isAfterInstall ? undefined : whyInstall()
  const isInstalling = why !== undefined

  const usesHostNode = isRecent('node')
  if (usesHostNode && (isInstalling || isAfterInstall || existsSync(nodeLink))) {
    rmSync(nodeLink, { force: true })
    say(`using this machine's Node ${nodeVersion('node')}`)
  }

  // Both downloads run at once, and a failure of one must not leave the other running.
  const needsNode = !usesHostNode && (isInstalling || !isRecent(nodeLink))
  const download = needsNode ? downloadNode() : undefined
  const installation = isInstalling ? installPackages(why) : undefined
  await Promise.allSettled([download, installation])
  await installation

  if (needsNode) {
    const problem = `could not download a working Node for ${process.platform} on ${process.arch}`
    linkNode((await download) ?? fail(`${problem}. Install Node ${NODE_VERSION} or newer.`))
  }
}

async function ensureBrowser() {
  const found = await findBrowser().catch((error) => fail(error.message))
  if (found !== undefined || isBrowserDisabled()) {
    return
  }
  say('no Chromium found: installing one for the browser tests')
  const problem = await installBrowser(say)
  // Most tests need no browser, and the summary of `npm test` names those that do.
  if (problem !== undefined) {
    say(problem)
  }
}

if (Number(process.versions.node.split('.')[0]) < 20) {
  fail(`Node 20 or newer is needed, this is ${process.version}`)
}
if (!existsSync(join(root, 'package-lock.json'))) {
  fail(`no package-lock.json in ${root}${sep}`)
}
await ensurePackagesAndNode().catch((error) => fail(error.message))
if (process.argv.includes('--browser')) {
  await ensureBrowser()
}
