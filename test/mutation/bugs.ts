// Lists the small bugs that can be planted in a source file.
import ts from 'typescript'

/** Replaces the characters from `start` to `end` of a file by `text`. */
export interface Bug {
  readonly kind: 'condition removed' | 'condition turned' | 'limit dropped' | 'call left out'
  readonly file: string
  /** Counted from 1. */
  readonly line: number
  /** The first line of the statement with the bug. The tests that have run that line may catch it. */
  readonly statementLine: number
  readonly start: number
  readonly end: number
  readonly text: string
}

export const listBugs = (file: string, source: string): Bug[] => {
  const tree = ts.createSourceFile(file, source, ts.ScriptTarget.ES2023, true)
  const lineOf = (node: ts.Node): number => tree.getLineAndCharacterOfPosition(node.getStart()).line + 1
  const bugs: Bug[] = []
  const visit = (node: ts.Node): void => {
    for (const [kind, target, text] of listChanges(node)) {
      const statementLine = lineOf(ts.findAncestor(target, ts.isStatement) ?? target)
      bugs.push({
        kind,
        file,
        line: lineOf(target),
        statementLine,
        start: target.getStart(),
        end: target.end,
        text,
      })
    }
    ts.forEachChild(node, visit)
  }
  visit(tree)
  return bugs
}

export const plant = (source: string, { start, end, text }: Bug): string =>
  source.slice(0, start) + text + source.slice(end)

function* listChanges(node: ts.Node): Generator<readonly [Bug['kind'], ts.Node, string]> {
  if (ts.isIfStatement(node)) {
    // Without its condition, an early exit is never taken, and any other branch always runs.
    yield ['condition removed', node.expression, leaves(node.thenStatement) ? 'Boolean(0)' : 'Boolean(1)']
    yield ['condition turned', node.expression, `!(${node.expression.getText()})`]
  }
  if (ts.isConditionalExpression(node)) yield ['condition turned', node.condition, `!(${node.condition.getText()})`]
  if (ts.isBinaryExpression(node) && ['&&', '||'].includes(node.operatorToken.getText()))
    for (const kept of [node.left, node.right]) yield ['condition removed', node, kept.getText()]
  if (ts.isCallExpression(node) && /^Math\.(min|max)$/.test(node.expression.getText()) && node.arguments.length === 2)
    for (const kept of node.arguments) yield ['limit dropped', node, `Math.min(${kept.getText()})`]
  if (ts.isExpressionStatement(node) && ts.isCallExpression(node.expression))
    yield ['call left out', node.expression, 'void 0']
}

const leaves = (statement: ts.Statement): boolean =>
  ts.isBlock(statement)
    ? statement.statements.some(leaves)
    : /^(return|throw|continue|break|refuse)\b/.test(statement.getText())
