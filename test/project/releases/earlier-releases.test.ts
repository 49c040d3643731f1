// Which scripts of earlier releases a deploy keeps for the tabs that are still open.

import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { addEarlierReleases, RELEASES_MAX } from '../../../cli/worker/site.ts'

/** Returns a function that deploys a numbered release, and lists the releases in its site. */
function deployer(extension = 'js') {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-releases-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const site = join(folder, 'site')

  return (release: number) => {
    rmSync(site, { recursive: true, force: true })
    mkdirSync(join(site, 'assets'), { recursive: true })
    const file = `/assets/${release}-B4x_9Qz1.${extension}`
    writeFileSync(join(site, file), '')
    addEarlierReleases(site, [file], join(folder, 'releases'))

    return readdirSync(join(site, 'assets')).map((name) => Number.parseInt(name, 10))
  }
}

it('limits the number of releases, but does not count a repeated one', () => {
  const deploy = deployer()
  deploy(1)

  for (let count = 0; count < 2 * RELEASES_MAX; count++) {
    expect(deploy(2)).toEqual([1, 2])
  }

  for (let release = 3; release < 2 * RELEASES_MAX; release++) {
    expect(deploy(release)).toHaveLength(Math.min(release, RELEASES_MAX + 1))
  }
})

it('keeps the fonts and images that an earlier style sheet refers to', () => {
  const deploy = deployer('woff2')
  deploy(1)

  expect(deploy(2)).toEqual([1, 2])
})
