// What some tests need besides the repository's own packages. This is the only way to skip a test,
// so that the summary of `npm test` can say what was skipped and how to run it.

import { findProgram, missingPlatforms, type PlatformName } from './platforms/programs.ts'

interface Requirement {
  readonly isMet: boolean
  readonly remedy: string
  /** Declares that CI may run without it. Any other skip fails CI. */
  readonly isOptional?: boolean
}

const INSTALL_PLATFORMS = 'run `npm run install:platforms`'
const absentPlatforms = await missingPlatforms()

function platform(name: PlatformName, remedy = INSTALL_PLATFORMS): Requirement {
  return { isMet: !absentPlatforms.includes(name), remedy }
}

function program(command: string, remedy = INSTALL_PLATFORMS): Requirement {
  return { isMet: findProgram(command) !== undefined, remedy }
}

const requirements = {
  Chromium: platform('Chromium', 'install Chromium or Chrome, or set WAYPOST_CHROMIUM'),
  Firefox: platform('Firefox'),
  WebKit: platform('WebKit'),
  Node: platform('Node'),
  Bun: platform('Bun'),
  Deno: platform('Deno'),
  Caddy: program('caddy'),
  coturn: program('turnserver'),
  curl: program('curl'),
  Linux: { isMet: process.platform === 'linux', remedy: 'run the tests in a container' },
  // Debian has no package of it.
  SeaweedFS: { ...program('weed', 'put its `weed` command on the PATH'), isOptional: true },
}

export type RequirementName = keyof typeof requirements
export const REQUIREMENTS: Readonly<Record<RequirementName, Requirement>> = requirements

declare module 'vitest' {
  interface TaskMeta {
    /** The requirement for lack of which the test was skipped. */
    missing?: RequirementName
  }
}

/**
 * Returns the options that skip a test or a suite unless all of its requirements are met.
 *
 * @example
 * it('relays a call', needs('coturn'), async () => {})
 */
export function needs(...names: RequirementName[]) {
  const missing = names.find((name) => !REQUIREMENTS[name].isMet)
  return missing === undefined ? {} : { skip: true, meta: { missing } }
}
