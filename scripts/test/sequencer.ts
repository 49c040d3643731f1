// Vitest starts the projects of a phase in alphabetical order, and in a fresh clone their smallest
// files last. A fault test runs for minutes, and the contract's random schedules are a small file
// that takes half of one. If they started that late, the other workers would wait for them.

import { BaseSequencer, type TestSpecification } from 'vitest/node'
import { FILES_WITH_CHROMIUM } from '../../test/suites.ts'
import { REQUIREMENTS } from '../../test/support/requirements.ts'
import { repositoryPath } from '../paths.ts'

/** Such a file may fail when it is imported, so it never starts, and is reported as skipped. */
export const lacksChromium = ({ moduleId }: TestSpecification) =>
  !REQUIREMENTS.Chromium.isMet && FILES_WITH_CHROMIUM.has(repositoryPath(moduleId))

const isLong = ({ project, moduleId }: TestSpecification) =>
  project.name === 'faults' || moduleId.endsWith('/contract/schedules.sim.test.ts')

export class LongFirstSequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files.filter((file) => !lacksChromium(file)))
    return [...sorted.filter(isLong), ...sorted.filter((file) => !isLong(file))]
  }
}
