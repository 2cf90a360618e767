// Equal attempts: siblings that failed in the same way. The waterfall shows one of them, and folds the others into its row.

/**
 * Groups the failed siblings that the server has given the same `attemptGroup`, and that have the same failures and the
 * same work of their own service below them.
 *
 * `nodes` is in tree order. The attempt that is shown gets `attempts`, the whole group in the order of its starts, and each
 * other attempt gets `foldedInto`. An attempt that contains a root cause, or an alternative to one, is never folded.
 */
export function groupAttempts(nodes) {
  if (!nodes.some((node) => node.error)) return;
  const numbers = new Map();
  const shapes = new Map(); // For each node: a number that equal subtrees share.
  const withFailure = new Set();
  const withCause = new Set();
  for (const node of nodes.toReversed()) {
    const failing = node.children.filter((child) => withFailure.has(child));
    if (node.causeRank > 0 || node.isAlternative || node.children.some((child) => withCause.has(child))) withCause.add(node);
    if (node.error || failing.length > 0) withFailure.add(node);
    const compared = node.children.filter((child) => withFailure.has(child) || child.service === node.service);
    const own = node.span?.attemptGroup ?? [node.service, node.name];
    const shape = JSON.stringify([own, compared.map((child) => shapes.get(child)).sort()]);
    if (!numbers.has(shape)) numbers.set(shape, numbers.size);
    shapes.set(node, numbers.get(shape));
    for (const equal of Map.groupBy(failing.filter((child) => child.error), (child) => shapes.get(child)).values()) {
      const shown = equal.find((attempt) => withCause.has(attempt)) ?? equal[0];
      const attempts = equal.filter((attempt) => attempt === shown || !withCause.has(attempt));
      if (attempts.length < 2) continue;
      shown.attempts = attempts;
      for (const attempt of attempts) if (attempt !== shown) attempt.foldedInto = shown;
    }
  }
}
