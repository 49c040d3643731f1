// Vitest starts the projects of a phase in alphabetical order. A fault test runs for minutes, so if
// it started that late, the other workers would wait for it at the end.

import { BaseSequencer, type TestSpecification } from 'vitest/node'

export class FaultsFirstSequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files)
    const faults = sorted.filter(({ project }) => project.name === 'faults')
    const others = sorted.filter((file) => !faults.includes(file))

    return [...faults, ...others]
  }
}
