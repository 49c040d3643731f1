// Lists the folders whose packages are installed on first use, so that `npm start` does not have to
// download them. Tools that only one command needs, such as drizzle-kit, are not listed here,
// because that command calls `installFolder()` itself. All paths start at the repository's root.

export interface PackageFolder {
  readonly folder: string
  /** The TypeScript projects that compile only once the folder is installed. */
  readonly tsconfigs: readonly string[]
  /** The test files that need the folder. Vitest installs it when one of them is selected. */
  readonly tests: readonly string[]
}

export const PACKAGE_FOLDERS: readonly PackageFolder[] = [
  {
    folder: 'bench/competitors',
    tsconfigs: ['bench/competitors/tsconfig.json'],
    tests: ['test/features/compat/peerjs/peerjs.faults.test.ts'],
  },
  {
    folder: 'examples',
    tsconfigs: ['examples/tsconfig.editor.json', 'examples/tsconfig.workspace.json'],
    tests: [
      'test/examples/examples.browser.test.ts',
      'test/examples/types.build.test.ts',
      'test/examples/workspace.build.test.ts',
    ],
  },
  {
    folder: 'examples/nextjs',
    tsconfigs: [],
    tests: ['test/examples/nextjs.build.test.ts'],
  },
  {
    folder: 'test/dht/ipfs',
    tsconfigs: ['test/dht/ipfs/tsconfig.json'],
    tests: [
      'test/dht/ipfs/delegated-routing.client.test.ts',
      'test/dht/ipfs/unixfs.client.test.ts',
    ],
  },
  {
    folder: 'test/features/documents/editors',
    tsconfigs: ['test/features/documents/editors/tsconfig.json'],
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
