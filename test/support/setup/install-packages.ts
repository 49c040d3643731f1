// Vitest's global setup. It installs the packages that the selected test files need.

import type { TestProject } from 'vitest/node'
import { installFolder } from '../../../scripts/install-folder.ts'
import { foldersNeededBy } from '../../../scripts/package-folders.ts'
import { repositoryPath } from '../../../scripts/paths.ts'

export default function setup({ vitest }: TestProject): void {
  const selected = vitest.state.getPaths().map(repositoryPath)
  for (const folder of foldersNeededBy(selected)) {
    installFolder(folder)
  }
}
