// Ranks the hits of the site's search. Sphinx gives the same score to every page that has any word of the query in any
// heading, so "job array" would find each page on jobs before the one on job arrays.
var Scorer = {
  // Sphinx's own weights, which a scorer has to repeat.
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: { 0: 15, 1: 5, 2: -5 },
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,

  /** Add points for each word of the query that is in the hit's title. In a tie, a guide comes first. */
  score([page, title, , , score]) {
    const stemmer = new Stemmer();
    const stems = (text) => splitQuery(text.toLowerCase()).map((word) => stemmer.stemWord(word));
    const query = new URLSearchParams(window.location.search).get("q") ?? "";
    const inTitle = new Set(stems(title));
    const matches = stems(query).filter((stem) => inTitle.has(stem)).length;
    const isGuide = /^docs\/(start|work|operate|python)\//.test(page);
    return score + 5 * matches + (isGuide ? 1 : 0);
  },
};
