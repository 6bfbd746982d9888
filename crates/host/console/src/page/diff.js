// Compares two texts line by line.

/** The size limit of the table of common lines. Beyond it, all between the first and the last change counts as replaced. */
const CELLS_MAX = 4e6;

/**
 * Lists the lines of both texts in order, each after "-" if only `before` has it, "+" if only `after` has it, or else " ".
 * @param {string[]} before
 * @param {string[]} after
 * @returns {string[]}
 */
export function diff(before, after) {
  const shortest = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shortest && before[head] === after[head]) head++;
  while (head + tail < shortest && before[before.length - 1 - tail] === after[after.length - 1 - tail]) tail++;
  const [a, b] = [before, after].map((lines) => lines.slice(head, lines.length - tail));
  const middle = a.length * b.length > CELLS_MAX ? mark("-", a).concat(mark("+", b)) : align(a, b);
  return mark(" ", before.slice(0, head)).concat(middle, mark(" ", before.slice(before.length - tail)));
}

/** @param {string} sign @param {string[]} lines */
const mark = (sign, lines) => lines.map((line) => `${sign} ${line}`);

/** Keeps the longest common subsequence. @param {string[]} a @param {string[]} b */
function align(a, b) {
  const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const lines = [];
  for (let [i, j] = [0, 0]; i < a.length || j < b.length;) {
    if (a[i] === b[j]) {
      lines.push(`  ${a[i++]}`);
      j++;
    } else if (j === b.length || (i < a.length && common[i + 1][j] >= common[i][j + 1])) lines.push(`- ${a[i++]}`);
    else lines.push(`+ ${b[j++]}`);
  }
  return lines;
}
