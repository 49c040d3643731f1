// Finds or installs a Chromium for the browser tests. This is plain JavaScript, because the setup
// script runs it on whichever Node version the host has. Only `installBrowser` downloads anything.

import { spawnSync } from 'node:child_process'
import { accessSync, constants, existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'

const root = join(dirname(fileURLToPath(import.meta.url)), '..')

// A download that takes longer than this is assumed to be stuck, for example behind a proxy.
const DOWNLOAD_MS_MAX = 300_000

const CANDIDATES = {
  linux: [
    // The headless shell is the same engine without a UI, and saves tests a third of their CPU
    // time.
    '/usr/bin/chromium-headless-shell',
    '/usr/bin/chromium',
    '/usr/bin/google-chrome',
    '/usr/bin/google-chrome-stable',
    '/usr/bin/chromium-browser',
    '/usr/local/bin/chromium',
    '/snap/bin/chromium',
  ],
  darwin: [
    '/Applications/Google Chrome.app/Contents/MacOS/Google Chrome',
    '/Applications/Chromium.app/Contents/MacOS/Chromium',
  ],
  win32: ['ProgramFiles', 'ProgramFiles(x86)', 'LocalAppData'].map((name) =>
    join(process.env[name] ?? 'C:\\Program Files', 'Google', 'Chrome', 'Application', 'chrome.exe'),
  ),
}

/** @param {string | undefined} path */
function isExecutable(path) {
  if (path === undefined || path === '') {
    return false
  }
  try {
    accessSync(path, constants.X_OK)
    return true
  } catch {
    return false
  }
}

/** @returns {Promise<string | undefined>} the path of Playwright's browser, if it can be started */
async function playwrightBrowser() {
  const { chromium } = await import('playwright-core')
  const path = chromium.executablePath()
  if (!isExecutable(path)) {
    return undefined
  }

  // On Linux, Playwright downloads the browser without the system libraries that it needs.
  const canStart = process.platform !== 'linux' || spawnSync(path, ['--version']).status === 0
  return canStart ? path : undefined
}

/** True if the user wants no browser to be used or downloaded. */
export const isBrowserDisabled = () => process.env.WAYPOST_CHROMIUM === 'none'

/**
 * Returns the path of a Chromium that can be started, or undefined. WAYPOST_CHROMIUM takes
 * precedence. If it points to a file that is not executable, this throws instead of looking for
 * another browser.
 * @returns {Promise<string | undefined>}
 */
export async function findBrowser() {
  if (isBrowserDisabled()) {
    return undefined
  }

  const named = process.env.WAYPOST_CHROMIUM
  if (named !== undefined && named !== '') {
    if (isExecutable(named)) {
      return named
    }
    throw new Error(`WAYPOST_CHROMIUM names ${named}, which cannot be executed`)
  }
  const platform = process.platform
  const usual =
    platform === 'darwin' || platform === 'win32' ? CANDIDATES[platform] : CANDIDATES.linux
  return usual.find(isExecutable) ?? (await playwrightBrowser())
}

/**
 * Installs Chromium. Debian's package is preferred when running as root, because it installs the
 * required libraries. Playwright's build is the fallback.
 * @param {(line: string) => void} say
 * @returns {Promise<string | undefined>} a description of the problem, or undefined if a browser is
 * now installed
 */
export async function installBrowser(say) {
  const debian =
    process.platform === 'linux' && process.getuid?.() === 0 && existsSync('/usr/bin/apt-get')
  const attempts = debian ? [fromDebian, fromPlaywright] : [fromPlaywright]
  for (const attempt of attempts) {
    attempt(say)
    if ((await findBrowser()) !== undefined) {
      return undefined
    }
  }
  return (
    'no Chromium could be installed. Install Chromium or Google Chrome (Debian and Ubuntu: `apt-get install chromium`), ' +
    'or set WAYPOST_CHROMIUM to the executable of one you have. ' +
    'To skip the browser tests and this download, set WAYPOST_CHROMIUM=none.'
  )
}

/** @param {(line: string) => void} say */
function fromDebian(say) {
  say('apt-get install chromium-headless-shell')
  const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive' }
  /** @param {string[]} args */
  const apt = (args) =>
    spawnSync('apt-get', ['-q', '-o', 'Dpkg::Use-Pty=0', ...args], {
      env,
      stdio: ['ignore', 'ignore', 2],
      timeout: DOWNLOAD_MS_MAX,
    })
  apt(['update'])
  apt(['install', '-y', '--no-install-recommends', 'chromium-headless-shell'])
}

/** @param {(line: string) => void} say */
function fromPlaywright(say) {
  say('playwright-core install chromium')
  const cli = join(root, 'node_modules', 'playwright-core', 'cli.js')
  const { status, error, stdout, stderr } = spawnSync(
    process.execPath,
    [cli, 'install', '--no-shell', 'chromium'],
    {
      stdio: ['ignore', process.stderr.isTTY ? 2 : 'pipe', 'pipe'],
      encoding: 'utf8',
      timeout: DOWNLOAD_MS_MAX,
    },
  )

  // Playwright prints a stack trace for each of its attempts, and the first line has the cause.
  if (status !== 0) {
    say(
      `the download failed: ${error?.message ?? (stderr || stdout || '').trim().split('\n', 1)[0]}`,
    )
  }
}
