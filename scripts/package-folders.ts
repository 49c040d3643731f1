// Lists the folders whose packages are installed on first use, so that `npm start` does not have to
// download them. Tools that only one command needs, such as drizzle-kit, are not listed here,
// because that command calls `installFolder()` itself. All paths start at the repository's root.

export interface PackageFolder {
  readonly folder: string
  /** The test files that need the folder. Vitest installs it when one of them is selected. */
  readonly tests: readonly string[]
}

export const PACKAGE_FOLDERS: readonly PackageFolder[] = [
  {
    folder: 'bench/competitors',
    tests: ['test/features/compat/peerjs/peerjs.faults.test.ts'],
  },
  {
    folder: 'examples',
    tests: [
      'test/examples/examples.browser.test.ts',
      'test/examples/training.browser.test.ts',
      'test/examples/types.build.test.ts',
      'test/examples/workspace.build.test.ts',
      'test/project/docs/docs-code.test.ts',
    ],
  },
  {
    folder: 'examples/nextjs',
    tests: ['test/examples/nextjs.build.test.ts'],
  },
  {
    folder: 'test/dht/ipfs',
    tests: [
      'test/dht/ipfs/delegated-routing.client.test.ts',
      'test/dht/ipfs/unixfs.client.test.ts',
    ],
  },
  {
    folder: 'test/features/documents/editors',
    tests: [
      'test/features/documents/editors/editors.browser.test.ts',
      'test/project/docs/docs-code.test.ts',
    ],
  },
]

/** Returns the folders that must be installed to run the given test files. */
export function foldersNeededBy(testFiles: readonly string[]): string[] {
  const needed = PACKAGE_FOLDERS.filter(({ tests }) =>
    tests.some((test) => testFiles.includes(test)),
  )
  return needed.map(({ folder }) => folder)
}
