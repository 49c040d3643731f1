// Which scripts of earlier releases a deploy keeps for the tabs that are still open.

import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { addEarlierReleases, RELEASE_KEPT_MS, RELEASES_MAX } from '../../../cli/worker/site.ts'

/** Returns a function that deploys a numbered release, and lists the releases in its site. */
function deployer(extension = 'js') {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-releases-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const site = join(folder, 'site')

  return (release: number, nowMs: number, { fails = false } = {}) => {
    rmSync(site, { recursive: true, force: true })
    mkdirSync(join(site, 'assets'), { recursive: true })
    writeFileSync(join(site, 'assets', `${release}-B4x_9Qz1.${extension}`), '')

    const { record } = addEarlierReleases(site, join(folder, 'releases'), nowMs)
    if (!fails) {
      record()
    }

    return readdirSync(join(site, 'assets')).map((name) => Number.parseInt(name, 10))
  }
}

it('counts the age of a release from when it was replaced', () => {
  const deploy = deployer()
  const replacedAtMs = 10 * RELEASE_KEPT_MS
  deploy(1, 1)
  deploy(9, 2, { fails: true })

  expect(deploy(2, replacedAtMs)).toEqual([1, 2])
  expect(deploy(3, replacedAtMs + RELEASE_KEPT_MS - 1)).toEqual([1, 2, 3])
  expect(deploy(4, replacedAtMs + RELEASE_KEPT_MS)).toEqual([2, 3, 4])
})

it('limits the number of releases, but does not count a repeated one', () => {
  const deploy = deployer()
  let nowMs = 1
  deploy(1, nowMs++)

  for (let count = 0; count < 2 * RELEASES_MAX; count++) {
    expect(deploy(2, nowMs++)).toEqual([1, 2])
  }

  for (let release = 3; release < 2 * RELEASES_MAX; release++) {
    expect(deploy(release, nowMs++)).toHaveLength(Math.min(release, RELEASES_MAX + 1))
  }
})

it('keeps the fonts and images that an earlier style sheet refers to', () => {
  const deploy = deployer('woff2')
  deploy(1, 1)

  expect(deploy(2, 2)).toEqual([1, 2])
})
