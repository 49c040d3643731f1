// Parses TypeScript files into syntax trees, and provides the queries that the architecture rules
// need. It uses the compiler's own parser on files in memory, so strings and comments cannot
// confuse the rules.

import { type Node, type SourceFile, SyntaxKind } from 'typescript/ast'
import * as is from 'typescript/ast/is'
import { forEachLeadingCommentRange, forEachTrailingCommentRange } from 'typescript/ast/scanner'
import { API } from 'typescript/sync'

export interface Source {
  /** Relative to the repository, with forward slashes. */
  readonly path: string
  readonly text: string
  readonly tree: SourceFile
}

export interface Import {
  readonly specifier: string
  readonly line: number

  /** False for an import of types, and for `import()`. */
  readonly isStatic: boolean
  /** True for `import type` and `export type`. */
  readonly isTypeOnly: boolean
}

export interface FunctionSpan {
  readonly name: string
  readonly line: number
  /** The number of lines with code. Blank lines and comments do not count. */
  readonly lines: number
  /** The function that receives this one as an argument, such as `describe` or `it`. */
  readonly callee?: string
}

// All calls share one compiler instance, because starting it takes longer than parsing the whole
// repository. The compiler exits together with the test process.
const api = new API()

/** Parses the given source texts, keyed by path. */
export function parse(texts: Readonly<Record<string, string>>): readonly Source[] {
  return Object.entries(texts).map(([path, text]) => {
    using parsed = api.createSourceFile(`/${path}`, text)
    return { path, text, tree: parsed.sourceFile }
  })
}

export function walk(node: Node, visit: (node: Node, ancestors: readonly Node[]) => void): void {
  const ancestors: Node[] = []
  const enter = (at: Node): void => {
    visit(at, ancestors)
    ancestors.push(at)
    at.forEachChild((child) => enter(child))
    ancestors.pop()
  }

  enter(node)
}

/** Remembers the result of a query for each file, because several rules make the same ones. */
function oncePerSource<Result>(query: (source: Source) => Result): (source: Source) => Result {
  const results = new WeakMap<Source, Result>()
  return (source) => {
    const result = results.get(source) ?? query(source)
    results.set(source, result)
    return result
  }
}

/** Returns the line on which a node begins, without the comments before it. */
export function lineOf(source: Source, node: Node): number {
  return lineAt(source, node.getStart(source.tree))
}

function lineAt(source: Source, position: number): number {
  return source.tree.getLineAndCharacterOfPosition(position).line + 1
}

/**
 * Returns all modules that a file refers to in imports, re-exports, `import()` and
 * `import('x').Type`.
 */
export const importsOf = oncePerSource((source): readonly Import[] => {
  const found: Import[] = []
  const add = (node: Node, specifier: Node | undefined): void => {
    if (specifier !== undefined && is.isStringLiteral(specifier)) {
      const text = source.text.slice(node.getStart(source.tree), node.end)
      const isStatic = /^(import|export) (?!type )/.test(text)
      const isTypeOnly = /^(import|export) type /.test(text)
      found.push({ specifier: specifier.text, line: lineOf(source, node), isStatic, isTypeOnly })
    }
  }

  walk(source.tree, (node) => {
    if (is.isImportDeclaration(node) || is.isExportDeclaration(node)) {
      add(node, node.moduleSpecifier)
    } else if (is.isCallExpression(node) && node.expression.kind === SyntaxKind.ImportKeyword) {
      add(node, node.arguments[0])
    } else if (is.isImportTypeNode(node) && is.isLiteralTypeNode(node.argument)) {
      add(node, node.argument.literal)
    }
  })

  return found
})

export interface Comment {
  readonly text: string
  readonly line: number
}

/** Returns the comments of a file. Text inside strings and templates does not count. */
export const commentsOf = oncePerSource((source): readonly Comment[] => {
  const found = new Map<number, Comment>()
  const add = (position: number, end: number): void => {
    found.set(position, { text: source.text.slice(position, end), line: lineAt(source, position) })
  }
  walk(source.tree, (node) => {
    forEachLeadingCommentRange(source.text, node.pos, add)
    forEachTrailingCommentRange(source.text, node.end, add)
  })

  return [...found.values()]
})

const FUNCTIONS = new Set([
  SyntaxKind.FunctionDeclaration,
  SyntaxKind.FunctionExpression,
  SyntaxKind.ArrowFunction,
  SyntaxKind.MethodDeclaration,
  SyntaxKind.Constructor,
  SyntaxKind.GetAccessor,
  SyntaxKind.SetAccessor,
])

/** Returns the lines of a file, with comments and surrounding white space removed. */
function codeLinesOf(source: Source): readonly string[] {
  const lines = source.text.split('\n')
  for (const comment of commentsOf(source)) {
    for (const [offset, part] of comment.text.split('\n').entries()) {
      const index = comment.line - 1 + offset
      lines[index] = lines[index]?.replace(part, '') ?? ''
    }
  }

  return lines.map((line) => line.trim())
}

export function functionsOf(source: Source): readonly FunctionSpan[] {
  const codeLines = codeLinesOf(source)
  const found: FunctionSpan[] = []
  walk(source.tree, (node, ancestors) => {
    if (!FUNCTIONS.has(node.kind)) {
      return
    }

    const line = lineOf(source, node)
    const parent = ancestors.at(-1)
    const callee =
      parent !== undefined && is.isCallExpression(parent) ? rootName(parent.expression) : undefined
    const name = nameOf(node) ?? nameOf(parent) ?? callee ?? 'anonymous'
    const lines = codeLines.slice(line - 1, lineAt(source, node.end)).filter(Boolean).length
    found.push(callee === undefined ? { name, line, lines } : { name, line, lines, callee })
  })

  return found
}

/** Returns `describe` for `describe(…)`, `describe.each(…)(…)` and similar calls. */
function rootName(node: Node): string | undefined {
  if (is.isIdentifier(node)) {
    return node.text
  }

  if (is.isPropertyAccessExpression(node) || is.isCallExpression(node)) {
    return rootName(node.expression)
  }

  return undefined
}

function nameOf(node: Node | undefined): string | undefined {
  if (node === undefined) {
    return undefined
  }

  if (node.kind === SyntaxKind.Constructor) {
    return 'constructor'
  }

  const name = 'name' in node ? (node.name as Node | undefined) : undefined
  return name !== undefined && 'text' in name ? String(name.text) : undefined
}

/**
 * Returns true if an identifier refers to a value. Names of properties, keys and declarations do
 * not.
 */
export function isValueReference(node: Node, parent: Node | undefined): boolean {
  if (!is.isIdentifier(node) || parent === undefined) {
    return false
  }

  if (is.isPropertyAccessExpression(parent)) {
    return parent.expression === node
  }

  if (is.isQualifiedName(parent) || is.isTypeReferenceNode(parent)) {
    return false
  }

  if (is.isPropertyAssignment(parent)) {
    return parent.initializer === node
  }

  if (is.isShorthandPropertyAssignment(parent)) {
    return true
  }

  if (is.isImportSpecifier(parent) || is.isExportSpecifier(parent)) {
    return false
  }

  return !('name' in parent && parent.name === node)
}

/** Returns true if a parameter, a variable or an import shadows the global with this name. */
export function isDeclaredAround(name: string, ancestors: readonly Node[]): boolean {
  return ancestors.some((scope) => {
    let declared = false
    const look = (node: Node): void => {
      if (nameOf(node) === name && BINDINGS.has(node.kind)) {
        declared = true
      } else if (!FUNCTIONS.has(node.kind) && node.kind !== SyntaxKind.Block) {
        node.forEachChild((child) => look(child))
      }
    }

    scope.forEachChild((child) => look(child))
    return declared
  })
}

const BINDINGS = new Set([
  SyntaxKind.Parameter,
  SyntaxKind.BindingElement,
  SyntaxKind.VariableDeclaration,
  SyntaxKind.ImportSpecifier,
  SyntaxKind.FunctionDeclaration,
  SyntaxKind.ClassDeclaration,
])
