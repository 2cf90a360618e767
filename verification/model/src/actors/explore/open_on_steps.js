// Opens stateright's page in the initial state, with the next steps and the path above the status and the properties,
// and the state above the diagram, which grows with every step.
{
  if (!location.hash) history.replaceState(null, "", "#/steps/0");
  const column = document.querySelector("nav");
  const headings = [...column.querySelectorAll("h2")];
  for (const text of ["Path of Actions", "Next Action Choices"]) {
    const heading = headings.find((one) => one.textContent === text);
    column.prepend(heading, heading.nextElementSibling);
  }
  const [diagram, state] = document.querySelectorAll("section > .font-code");
  diagram.before(state);
  // A long path shows its end, so that the verdicts stay in sight.
  const path = document.querySelector(".path-list");
  Object.assign(path.style, { maxHeight: "12em", overflowY: "auto" });
  new MutationObserver(() => (path.scrollTop = path.scrollHeight)).observe(path, { childList: true });
}
