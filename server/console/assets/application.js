
// An application's variables by environments. Its cells use the editor of secret.js, and all environments are saved together.
// On the page of a secret it has one column, and is an ordinary form.
// This event precedes DOMContentLoaded, so the server lists the variables while the browser lays out the page.
document.addEventListener("readystatechange", () => {
  const form = document.getElementById("application");
  if (!form) return;

  const ROWS_MAX = 1000;
  /** Any other name may be that of production. */
  const NOT_PRODUCTION = /^(local|sandbox|dev|development|test|qa|uat|stage|staging)$/i;
  const { element, editor } = keyward;
  const isSingle = form.matches(".single");
  const table = form.querySelector("table");
  const review = form.querySelector("#review");
  const result = form.querySelector("#result");
  const filter = form.querySelector("[data-filter]");
  const additions = form.querySelector("#additions").insertAdjacentElement("afterbegin", element("ul", { className: "list editor" }));
  const replaceExisting = form.querySelector("#replace-existing");
  let columns = [...table.querySelectorAll("[data-environment]")].map((heading) => newColumn(heading.dataset.environment));
  const rows = new Map();
  const query = new URLSearchParams(location.search);
  const deletion = document.getElementById("delete-application");
  const restoration = document.getElementById("restore-application");
  const uncompared = form.querySelector("#uncompared");
  /** Counts the comparisons, so that a late response marks nothing. */
  let comparisons = 0;

  const link = (page, { path }, others) => `${page}?${new URLSearchParams({ path, ...others })}`;
  const hint = (...parts) => element("span", { className: "hint" }, ...parts);
  const notice = (tone, ...parts) => element("p", { className: `notice ${tone}` }, ...parts);
  const button = (text, onclick, properties) => element("button", { type: "button", className: "small", onclick, ...properties }, text);
  const names = (list) => list.map(({ name }) => name).join(", ");
  const cellOf = (name, column) => rowOf(name).cells[columns.indexOf(column) + 1];
  const sourceIn = ({ path, hasHistory }, version) => ({ uri: path, ...(hasHistory && version && { version }) });
  const isKnown = (column) => ["listed", "absent"].includes(column.state);
  const isProduction = ({ name }) => /prod|live/i.test(name);
  const isUncreated = (column) => column.state === "absent" && !column.version;
  const isOpened = (column) => isSingle || column.path === query.get("path");
  /** Whether the person may change it, and can take that back. */
  const isReversible = (column) => column.state === "listed" && column.hasHistory && column.mayChange;
  const isRestorable = (column) => column.state === "absent" && column.version && column.mayRestore;
  const isComparable = (column) => column.state === "listed" && column.mayRead;
  const mayChange = (name, column) => column.mayChange && isKnown(column) && !column.keys.get(name)?.rotating;

  function newColumn(name) {
    return { name, path: form.dataset.before + name + form.dataset.after, heading: element("th", { scope: "col" }), keys: new Map() };
  }

  /** Changes the list of chosen environments, and returns it. The browser keeps it, since the server has no trace of an empty one. */
  function remember(change) {
    const key = `keyward-environments ${form.dataset.before}*${form.dataset.after}`;
    const distinct = (earlier) => [...new Set(change(earlier))].filter(Boolean);
    try {
      const chosen = distinct(JSON.parse(localStorage.getItem(key)) ?? []);
      localStorage.setItem(key, JSON.stringify(chosen));
      return chosen;
    } catch {
      return distinct([]);
    }
  }

  function hide({ name }) {
    remember((earlier) => earlier.filter((one) => one !== name));
    query.delete("env", name);
    location.search = query;
  }

  /** Undeletes the current versions of environments, with one request. */
  async function restoreEnvironments(chosen) {
    const [first, ...others] = chosen;
    const body = parameters(first, { as: "column", version: first.version });
    for (const { path, version } of others) {
      body.append("path", path);
      body.append("version", version);
    }
    result.replaceChildren();
    const response = await post(result, "secret-undelete", body, () => whileBusy(() => restoreEnvironments(chosen)));
    if (response) result.append(notice("ok", `Restored ${names(chosen)}.`));
    await refresh(chosen);
  }

  /** Deletes environments with one request, so that the harm to any of them refuses all. */
  async function deleteEnvironments([first, ...others], accept = "") {
    const body = parameters(first, { as: "column", version: "current", accept });
    for (const { path } of others) body.append("path", path);
    result.replaceChildren();
    await post(result, "secret-delete", body, (more = accept) => whileBusy(() => deleteEnvironments([first, ...others], more)));
    await refresh([first, ...others]);
  }

  async function deleteApplication() {
    const chosen = columns.filter(isReversible);
    const others = columns.filter((column) => !isReversible(column) && column.state !== "absent");
    const rest = others.length > 0 ? ` Nothing is deleted in ${names(others)}.` : "";
    const paths = chosen.map(({ path }) => path).join(", ");
    if (!(await keyward.ask(`Delete ${paths}? The application's programs get no variables until you restore it.${rest}`, "Delete"))) return;
    // Names that fit no URI are deleted one by one, and production is the most likely to be refused.
    await whileBusy(() => deleteEnvironments(chosen.toReversed().toSorted((a, b) => isProduction(b) - isProduction(a))));
  }

  /** The parameters of a request about one environment. */
  function parameters(column, others) {
    return new URLSearchParams({ path: column.path, purpose: form.elements.purpose.value, ticket: form.elements.ticket.value, ...others });
  }

  /** Shows the cause of a refusal in `target`, and the inputs that a rule may ask for. */
  async function post(target, address, body, retry, isReport = (response) => response.ok) {
    target.querySelector(":scope > .form-error")?.remove();
    const response = await keyward.send(address, body).catch(() => null);
    if (response && isReport(response)) return response;
    await keyward.refuse(target, response, retry);
    return null;
  }

  async function load(column) {
    column.problem = element("div", {});
    column.heading.append(column.problem);
    const address = link("secret-names", column, { version: form.elements.version?.value ?? "" });
    const body = column.isRead && parameters(column, { only: form.elements.only.value });
    const response = await post(column.problem, address, body, () => refresh([column]));
    const listed = response ? await response.json() : { state: "unlisted" };
    const keys = listed.keys ?? Object.keys(listed.subkeys ?? {}).map((name) => ({ name }));
    Object.assign(column, listed, { keys: new Map(keys.map((key) => [key.name, key])) });
    if (isSingle) form.elements.base.value = column.version ?? "";
  }

  async function refresh(chosen) {
    await Promise.all(chosen.map(load));
    draw();
    keyward.prepare(table);
  }

  /** Marks each value that differs from that of the first environment with the variable. The server compares, and sends only names. */
  async function compare() {
    comparisons += 1;
    const own = comparisons;
    table.querySelectorAll(".differs").forEach((mark) => mark.remove());
    uncompared.textContent = "";
    uncompared.ariaBusy = null;

    const readable = columns.filter(isComparable);
    const baseOf = (name) => readable.find(({ keys }) => keys.has(name));
    const pairs = readable.flatMap((column) => [...new Set([...column.keys.keys()].map(baseOf))].filter((base) => base !== column).map((base) => [base, column]));
    if (pairs.length === 0) return;

    const body = parameters(pairs[0][0], {});
    body.delete("path");
    for (const [base, column] of pairs) {
      body.append("path", base.path);
      body.append("other", column.path);
    }
    uncompared.ariaBusy = "true";
    const response = await keyward.send("secret-compare", body).catch(() => null);
    const found = response?.ok ? await response.json().catch(() => []) : [];
    if (own !== comparisons) return;

    for (const [index, [base, column]] of pairs.entries()) {
      for (const name of (found[index] ?? []).filter((one) => rows.has(one) && baseOf(one) === base)) {
        cellOf(name, column).querySelector(".more")?.after(element("span", { className: "hint differs" }, `differs from ${base.name}`));
      }
    }
    // A value without a mark must not pass for an equal one.
    const failed = pairs.filter((pair, index) => !found[index]).map(([, column]) => column);
    const unknown = columns.filter((column) => column.state === "listed" && (failed.includes(column) || !isComparable(column)));
    uncompared.textContent = unknown.length > 0 ? `Values are not compared in ${names(unknown)}.` : "";
    uncompared.ariaBusy = null;
  }

  function drawHeading(column) {
    const { heading, state, version } = column;
    const states = { listed: version && column.hasHistory && `version ${version}`, absent: version ? "deleted" : "not created", unbound: "needs a bound token" };
    const isFixed = state === "listed" && !column.mayChange;
    const facts = [states[state], isFixed && (column.mayRead ? "read only" : "names only")].filter(Boolean);
    const details = element("div", { className: "row" }, ...facts.map((fact) => hint(fact)));
    // A rule may permit a read that no capability shows.
    if (state === "unlisted" || (isSingle && state === "locked")) {
      details.append(button("Show variables", () => whileBusy(() => refresh([Object.assign(column, { isRead: true })]))), hint("May read all values"));
    }
    const borrow = (text, others) => element("a", { className: "button small", href: link("borrow", column, others) }, text);
    if ((isFixed || !isKnown(column)) && column.mayRead === false && !isSingle) details.append(borrow("Request access"));
    if (isFixed && column.mayRead && !form.elements.version) details.append(borrow("Ask to edit", { write: 1 }));
    if (!isSingle && isReversible(column) && version > 1) {
      details.append(button("Undo", () => undoLast(column), { className: "small quiet", ariaLabel: `Undo the last change in ${column.name}` }));
    }
    if (!isSingle && isRestorable(column)) {
      details.append(button("Restore", () => whileBusy(() => restoreEnvironments([column])), { ariaLabel: `Restore ${column.name}` }));
    }
    if (sourcesOfMissing(column).length > 0) {
      details.append(button("Copy missing", () => chooseSource(column), { className: "small quiet", ariaLabel: `Copy missing variables into ${column.name}` }));
    }
    if (isUncreated(column) && !isOpened(column)) details.append(button("Hide", () => hide(column), { className: "small quiet", ariaLabel: `Hide ${column.name}` }));
    if (column.isAssumed && !isKnown(column)) details.append(hint("if it exists"));
    heading.className = state;
    const title = isSingle ? "Value" : element("a", { href: link("secret", column), title: column.path }, column.name);
    heading.replaceChildren(title, details, column.problem);
  }

  function menuButton(label, actions) {
    return button("", ({ target }) => openMenu(target, actions()), { className: "more", ariaLabel: `Actions for ${label}`, ariaExpanded: "false" });
  }

  function rowOf(name) {
    if (rows.has(name)) return rows.get(name);
    const heading = element("th", { scope: "row" }, element("span", { className: "mono name" }, name));
    if (!isSingle) heading.append(menuButton(name, () => rowActions(name)));
    const row = table.tBodies[0].appendChild(element("tr", { className: "masked" }, heading));
    for (const column of columns) {
      Object.assign(row.insertCell().dataset, { field: JSON.stringify(name), path: column.path, environment: column.name });
    }
    rows.set(name, row);
    columns.forEach((column) => drawCell(name, column));
    return row;
  }

  function relativeTime(dateTime) {
    const time = element("time", { dateTime });
    time.dataset.relative = "";
    return time;
  }

  function drawCell(name, column) {
    const cell = cellOf(name, column);
    const key = column.keys.get(name);
    const label = `${name} in ${column.name}`;
    const lack = columns.some(({ keys }) => keys.has(name)) ? "missing" : "deleted";
    cell.className = key ? "value" : `value ${column.state === "listed" ? lack : column.state}`;
    cell.dataset.listed = column.version ?? "";
    if (cell.querySelector(".field")) return;
    if (!isKnown(column)) return cell.replaceChildren(hint(column.state === "locked" ? "no access" : "unknown"));

    const verb = column.mayReveal ? "Reveal" : "Hidden:";
    const main = key
      ? button(key.empty ? "empty" : "••••••••••", () => editor.reveal(main), { className: "cover", ariaLabel: `${verb} ${label}${key.empty ? ", empty" : ""}`, disabled: !column.mayReveal })
      : button(lack === "missing" ? lack : "–", () => editor.edit(main), { className: "cover", ariaLabel: `Set missing ${label}`, disabled: !mayChange(name, column) });
    const badge = key?.rotating ? element("span", { className: "badge info" }, "rotating") : "";
    cell.replaceChildren(main, badge, menuButton(label, () => cellActions(name, column)));
    if (isSingle && key?.changed) cell.append(hint("changed ", relativeTime(key.changed), key.exact ? "" : " or earlier"));
  }

  function draw() {
    columns.forEach(drawHeading);
    for (const name of rows.keys()) columns.forEach((column) => drawCell(name, column));

    // A deleted variable keeps its row, so that its history is at hand.
    const all = [...new Set([...rows.keys(), ...columns.flatMap(({ keys }) => [...keys.keys()])])].sort();
    table.tBodies[0].append(...all.slice(0, ROWS_MAX).map(rowOf));
    if (all.length > ROWS_MAX) result.append(notice("warn", `${all.length - ROWS_MAX} more variables are neither listed nor filtered.`));
    form.querySelector("#add-variable").hidden = !columns.some((column) => column.mayChange);
    if (deletion) deletion.hidden = !columns.some(isReversible);
    // Beside a living environment, a deleted one was probably meant to go.
    if (restoration) restoration.hidden = columns.some(isReversible) || !columns.some(isRestorable);
    const isReader = columns.some((column) => column.mayReveal !== false && (isSingle || column.state !== "locked"));
    form.querySelectorAll("[data-for-readers]").forEach((part) => (part.hidden = !isReader));
    const unbound = columns.filter(({ state }) => state === "unbound");
    form.querySelector("#unbound").hidden = unbound.length === 0;
    form.querySelector("#unbound strong").textContent = names(unbound);
    editor.filter();
    if (!isSingle) compare();
  }

  function closeMenu() {
    const menu = form.querySelector(".menu");
    if (!menu) return;
    menu.previousSibling.ariaExpanded = "false";
    if (menu.contains(document.activeElement)) menu.previousSibling.focus();
    menu.remove();
  }

  /** Each action is a condition, a label and a function. */
  function openMenu(opener, actions) {
    const wasOpen = opener.ariaExpanded === "true";
    closeMenu();
    if (wasOpen) return;
    const items = actions.filter(([isOffered]) => isOffered).map(([, label, act]) => button(label, () => act(opener)));
    const menu = element("div", { className: "menu" }, ...(items.length > 0 ? items : [hint("No action is possible")]));
    opener.after(menu);
    opener.ariaExpanded = "true";
    items[0]?.focus();
    menu.scrollIntoView({ block: "nearest" });
  }

  /** The form of a rotation splits and trims names, so it would rotate other keys for some. */
  function mayRotate(name, column) {
    const fitsForm = name !== "" && name.trim() === name && !/[,\r\n]/.test(name);
    return fitsForm && column.hasHistory && mayChange(name, column) && !("noRotation" in form.dataset);
  }

  function cellActions(name, column) {
    const exists = column.keys.has(name);
    const isReadable = exists && column.mayReveal;
    const others = columns.filter((other) => other !== column);
    return [
      [mayChange(name, column), "Edit", editor.edit],
      [isReadable, "Copy value", editor.copyValue],
      [isReadable && !form.elements.version, "Share once", () => location.assign(`form?${new URLSearchParams({ kind: "secret", do: "share", name: column.path, key: name })}`)],
      ...others.map((other) => [isReadable && mayChange(name, other), `Copy to ${other.name}`, () => copy([name], column, other)]),
      [isSingle && exists && mayChange(name, column), "Rename", () => rename(name, [column])],
      [exists && mayRotate(name, column), "Rotate", () => location.assign(link("rotation-new", column, { keys: name }))],
      [column.hasHistory && column.version, "History", () => showHistory(name, column)],
      [exists && mayChange(name, column), "Delete", () => remove(name, column)],
      [exists && column.mayErase && column.version, "Erase value", () => whileBusy(() => erase(name, column, column.version))],
    ];
  }

  function rowActions(name) {
    const present = columns.filter((column) => column.keys.has(name));
    const changeable = present.filter((column) => mayChange(name, column));
    const readable = present.filter((column) => column.mayReveal);
    const each = (chosen, act) => () => chosen.toReversed().forEach((column) => act(cellOf(name, column).firstChild));
    return [
      [readable.length, "Reveal all", each(readable.filter((column) => !cellOf(name, column).querySelector("[data-secret]")), editor.reveal)],
      [changeable.length, `Edit in ${names(changeable)}`, each(changeable, editor.edit)],
      [changeable.length, `Rename in ${names(changeable)}`, () => rename(name, changeable)],
      [changeable.length, `Delete in ${names(changeable)}`, () => changeable.forEach((column) => remove(name, column))],
    ];
  }

  /** Puts a change that needs no typed value into a cell. A move gives the variable the name `target`. */
  function propose(name, column, text, action, source, target = name) {
    const inputs = { field: JSON.stringify(target), action, source: JSON.stringify(source ?? null) };
    const number = editor.nextRow();
    const cancel = button("Cancel", () => editor.discard(cancel), { className: "small quiet" });
    const change = element("div", { className: "field row" }, element("span", { className: `badge ${action === "remove" ? "bad" : "warn"}` }, text), cancel);
    change.append(...Object.entries(inputs).map(([key, value]) => element("input", { type: "hidden", name: `${key}.${number}`, value })));
    cellOf(name, column).querySelector(".field")?.remove();
    editor.changed(cellOf(name, column).appendChild(change).lastChild);
  }

  function remove(name, column) {
    propose(name, column, "will be deleted", "remove");
  }

  /** The source is the version of this moment, so that the review and the write copy the same value. */
  async function copy(chosen, from, to) {
    const response = await keyward.send(link("secret-names", from)).catch(() => null);
    const version = response?.ok ? (await response.json()).version : null;
    for (const name of chosen) propose(name, to, `gets the saved value of ${from.name}`, "copy", sourceIn(from, version));
  }

  /** The readable environments that have variables which `column` lacks, each with those names. */
  function sourcesOfMissing(column) {
    if (!column.mayChange || !(column.state === "listed" || isUncreated(column))) return [];
    const missingOf = (source) => [...source.keys.keys()].filter((name) => !column.keys.has(name)).sort();
    const sources = columns.filter((source) => source !== column && source.mayReveal);
    return sources.map((source) => [source, missingOf(source)]).filter(([, missing]) => missing.length > 0);
  }

  /** Copies all variables that an environment lacks from another. A cell in which the person has typed keeps her input. */
  function chooseSource(column) {
    const items = sourcesOfMissing(column).map(([source, missing]) => {
      const choose = async () => {
        dialog.close();
        await whileBusy(async () => {
          await copy(missing.filter((name) => !cellOf(name, column).querySelector(".field")), source, column);
          await reviewAll();
        });
      };
      const list = element("div", {}, element("h3", {}, source.name), element("p", { className: "hint mono" }, missing.join(", ")));
      return element("li", {}, list, button(`Copy ${missing.length} from ${source.name}`, choose));
    });
    const dialog = openDialog(`Copy missing variables into ${column.name}`, element("ul", { className: "list sources" }, ...items));
  }

  /** Shows the server's review of an erasure, and makes it with the harm that the person has seen there. */
  async function erase(name, column, version, accept = "") {
    const body = parameters(column, { field: JSON.stringify(name), version, ...(accept ? { accept } : { review: 1 }) });
    if (!isSingle) body.set("as", "column");
    for (const other of columns.filter((one) => one !== column && isComparable(one))) body.append("other", other.path);
    result.replaceChildren();
    const response = await post(result, "secret-erase", body, (more = accept) => whileBusy(() => erase(name, column, version, more)));
    if (!response) return;

    if (!accept) {
      const dialog = document.body.appendChild(element("dialog", {}));
      await keyward.show(dialog, response);
      keyward.answer(dialog).then((shown) => shown && whileBusy(() => erase(name, column, version, shown)));
    } else if (isSingle) {
      location.assign(response.headers.get("X-Keyward-Location"));
    } else {
      result.append(notice("ok", await response.json()));
      await refresh([column]);
      result.focus();
    }
  }

  function openDialog(title, ...content) {
    const close = button("Close", () => dialog.close(), { className: "" });
    const body = element("form", { method: "dialog", className: "stack" }, element("h2", {}, title), ...content);
    body.append(element("div", { className: "actions" }, close));
    const dialog = document.body.appendChild(element("dialog", { ariaLabel: title, onclose: () => dialog.remove() }, body));
    closeMenu();
    dialog.showModal();
    keyward.prepare(dialog);
    return dialog;
  }

  function rename(old, chosen) {
    const input = element("input", { className: "mono", value: old, required: true, spellcheck: false, autocapitalize: "none" });
    const skipped = columns.filter((column) => !chosen.includes(column) && (column.keys.has(old) || !isKnown(column)));
    const warning = skipped.length > 0 ? notice("warn", `Nothing is renamed in ${names(skipped)}.`) : "";
    const dialog = openDialog(`Rename ${old} in ${names(chosen)}`, element("label", {}, "New name", input), warning);
    dialog.querySelector(".actions").append(element("button", { className: "primary" }, "Review"));
    input.select();

    input.oninput = () => {
      const taken = chosen.filter((column) => column.keys.has(input.value.trim()));
      if (chosen.some((column) => cellOf(old, column).querySelector(".field"))) input.setCustomValidity(`Save or cancel your change of ${old} first.`);
      else if (taken.length > 0) input.setCustomValidity(`This name is in use in ${names(taken)}.`);
      else input.setCustomValidity(/=|^\s*$/.test(input.value) ? "Enter a name, without “=”." : "");
    };
    input.oninput();
    dialog.onsubmit = () => {
      const name = input.value.trim();
      for (const column of chosen) propose(old, column, `will be named ${name}`, "move", { key: old }, name);
      form.requestSubmit();
    };
  }

  function savedValue(name, column, version) {
    const reveal = button("Reveal", () => editor.reveal(reveal), { ariaLabel: `Reveal version ${version}` });
    const value = element("div", { className: "value" }, reveal);
    Object.assign(value.dataset, { field: JSON.stringify(name), path: column.path, version });
    return value;
  }

  async function showHistory(name, column) {
    const body = parameters(column, { field: JSON.stringify(name) });
    const response = await post(form, "secret-history", body, () => showHistory(name, column));
    if (!response) return;
    const changes = await response.json();

    const reviewed = (act) => () => {
      act();
      dialog.close();
      form.requestSubmit();
    };
    // The server's undo of one variable never removes it. The old name of a renamed one comes back with its removal.
    const undo = ({ added, replaced }) => {
      if (added) remove(name, column);
      const restored = added ? replaced.filter((other) => !column.keys.has(other)) : [name];
      for (const one of restored) propose(one, column, "gets its previous value", "undo");
    };
    const restore = ({ version, heldBy }) => propose(name, column, `gets its value of version ${version}`, "copy", sourceIn(column, heldBy));
    const items = changes.map((change, index) => {
      const verb = change.rollback ? "Rolled back" : change.undo ? "Undone" : !change.exists ? "Deleted" : change.added ? "Added" : change.exact ? "Changed" : "Present";
      const origin = change.exact ? (change.author ? ` by ${change.author}` : "") : " or in an erased version before it";
      const others = change.replaced.length > 0 ? `, in place of ${change.replaced.join(", ")}` : "";
      // A rollback either makes an earlier version current, or writes its value as a new one.
      const isEarlier = change.rollback && changes.slice(index + 1).some(({ version }) => version > change.version);
      const title = element("h3", {}, `${verb} ${isEarlier ? "to" : "in"} version ${change.version}${others}`);
      const item = element("li", {}, element("div", {}, title, hint(relativeTime(change.written), origin)));
      if (change.heldBy && column.mayReveal) item.firstChild.append(savedValue(name, column, change.heldBy));
      // A version that no longer serves a value, such as a retired one, still stores it.
      const eraseIt = () => {
        dialog.close();
        whileBusy(() => erase(name, column, change.heldBy ?? change.version));
      };
      if (change.exists && change.isStored && column.mayErase) item.append(button("Erase", eraseIt, { className: "small quiet", ariaLabel: `Erase the value of version ${change.version}` }));
      if (!mayChange(name, column)) return item;
      if (index === 0) item.append(button("Undo", reviewed(() => undo(change))));
      if (index > 0 && change.heldBy) item.append(button("Restore", reviewed(() => restore(change)), { ariaLabel: `Restore version ${change.version}` }));
      return item;
    });
    const list = items.length > 0 ? element("ol", { className: "list timeline" }, ...items) : hint("No change of this variable is known.");
    const dialog = openDialog(`History of ${name} in ${column.name}`, list);
  }

  /** One name, with a value for all chosen environments or for each. */
  function addVariable() {
    const field = editor.newInputs("new-field");
    const targets = element("fieldset", {}, element("legend", { className: "sr" }, "Environments"));
    for (const column of columns.filter((one) => one.mayChange)) {
      const isInUse = column.state !== "absent" || columns.every(isUncreated);
      const chosen = element("input", { type: "checkbox", checked: isInUse && NOT_PRODUCTION.test(column.name) });
      const own = element("textarea", { className: "mono", rows: 1, spellcheck: false, placeholder: "the value above", ariaLabel: `Value in ${column.name}` });
      const target = targets.appendChild(element("div", {}, element("label", { className: "check" }, chosen, column.name), own));
      target.dataset.target = column.path;
    }
    // Each row has its own file, which goes to that row's environments.
    const text = element("textarea", { className: "mono", name: "env", spellcheck: false });
    const file = field.appendChild(element("details", { className: "import" }, element("summary", {}, "Import a .env file"), element("label", {}, "Text of the file", text)));
    // A file has the values of one environment.
    const chooseOne = () => [...targets.querySelectorAll(":checked")].slice(1).forEach((chosen) => chosen.click());
    file.addEventListener("toggle", chooseOne, { once: true });
    if (!isSingle) field.append(targets);
    if (!additions.firstChild) replaceExisting.checked = false;
    additions.append(field);
    editor.changed(field.querySelector("textarea"));
    field.querySelector("input.mono").focus();
  }

  const editsOf = (column) => [...table.querySelectorAll(".field")].filter((field) => field.parentElement.dataset.path === column.path);
  const additionsOf = (column) => [...additions.querySelectorAll("[data-target]:has(:checked)")].filter(({ dataset }) => dataset.target === column.path);

  /** The form for one environment, as the page of its secret sends it. */
  function draftOf(column) {
    const body = parameters(column, { as: "column", base: column.version ?? (column.state === "absent" ? 0 : "") });
    body.set("existing", replaceExisting.checked ? "replace" : "keep");
    const fields = [...editsOf(column), ...additionsOf(column)];
    for (const [number, field] of fields.entries()) {
      for (const { name, value } of field.closest(".field").querySelectorAll("[name]")) {
        body.append(name.replace(/\..*/, `.${number}`), value);
      }
      const own = field.dataset.target && field.querySelector("textarea").value;
      if (own) body.set(`value.${number}`, own);
      // A blank addition must not empty a variable that this environment has.
      const isBlank = !body.get(`value.${number}`) && body.get(`format.${number}`) !== "generate";
      if (isBlank && column.keys.has(body.get(`name.${number}`)?.trim())) body.delete(`name.${number}`);
    }
    return fields.length > 0 ? body : null;
  }

  async function whileBusy(work) {
    if (form.ariaBusy) return;
    form.ariaBusy = "true";
    await work().finally(() => (form.ariaBusy = null));
  }

  async function reviewAll(bodyOf = draftOf) {
    // An edit during the requests removes this element, so that only what was reviewed can be saved.
    const parts = element("div", { className: "stack" });
    review.replaceChildren(parts);
    result.replaceChildren();
    const plans = [];
    for (const column of columns) {
      const body = bodyOf(column);
      if (!body) continue;
      const title = element("h2", {}, `Review of ${column.name}`);
      const part = parts.appendChild(element("div", {}, title));
      const response = await post(part, "secret-review", body, () => whileBusy(() => reviewAll(bodyOf)));
      if (!response) continue;

      await keyward.show(part, response);
      part.querySelector("h2")?.replaceWith(title);
      const reviewed = part.querySelector("[name=reviewed]");
      if (!reviewed) continue;
      body.set("reviewed", reviewed.value);
      body.set("accept", part.querySelector("[name=accept]")?.value ?? "");
      plans.push({ name: column.name, column, body, question: part.querySelector("[data-confirm]")?.dataset.confirm });
      part.querySelector(".actions").remove();
    }

    const save = button(`Save in ${names(plans)}`, () => whileBusy(() => saveAll(plans)), { className: "primary" });
    // Saving only the others would leave the environments apart.
    if (plans.length > 0 && !parts.querySelector(".form-error")) parts.append(element("div", { className: "actions" }, save));
    if (!parts.firstChild) parts.append(notice("warn", "Choose at least one environment."));
    review.focus();
    review.scrollIntoView();
  }

  /** Reviews the reverse of the last change whole, such as an import. Saving would discard other input for the environment. */
  function undoLast(column) {
    if (draftOf(column)) return result.replaceChildren(notice("warn", `Save or cancel your changes of ${column.name} first.`));
    return whileBusy(() => reviewAll((one) => one === column && parameters(column, { as: "column", base: column.version, undo: "last" })));
  }

  async function saveAll(plans, accept = "") {
    const question = plans.map((plan) => plan.question).filter(Boolean).join(" ");
    if (question && !accept && !(await keyward.ask(question, "Replace"))) return;
    review.replaceChildren();
    result.replaceChildren();

    const all = parameters(plans[0].column, { accept });
    for (const { body } of plans) {
      if (accept) body.set("accept", accept);
      all.append("environment", body);
    }

    // Text that was typed during the writes would be discarded with the saved input.
    const card = form.querySelector(".fields");
    card.inert = true;
    // A save that fails after its first write has an error's status, and still reports what it wrote.
    const isReport = ({ ok, status, headers }) => ok || (status === 409 && headers.get("Content-Type") === "application/json");
    const response = await post(result, "secret-save", all, (more) => (more ? whileBusy(() => saveAll(plans, more)) : form.requestSubmit()), isReport);
    const report = response ? await response.json() : { written: [], warnings: [] };
    const written = columns.filter(({ path }) => report.written.includes(path));
    for (const input of written.flatMap((column) => [...editsOf(column), ...additionsOf(column)])) input.remove();
    card.inert = false;

    additions.querySelectorAll(".field:not(:has(input:checked))").forEach((field) => field.remove());
    const summary = written.length > 0 ? `Saved in ${names(written)}.` : "No write was confirmed.";
    const kept = ` Your input for ${names(columns.filter(draftOf))} is still here.`;
    result.prepend(written.length < plans.length ? notice("warn", summary, kept) : notice("ok", summary));
    if (report.failure) result.prepend(element("div", { className: "form-error", role: "alert" }, notice("bad", `Not everything was saved. ${report.failure.message}`)));
    result.append(...report.warnings.map((warning) => notice("warn", warning)));
    editor.offerReview(form);
    await refresh(written);
    result.focus();
  }

  /** The arrows move through a menu, or to the same button in the next visible row. */
  function move(event) {
    const { target, key } = event;
    const step = { ArrowDown: 1, ArrowUp: -1 }[key];
    if (!step || !target.matches(".menu > *, .cover, .more")) return;
    const inColumn = `tr:not([hidden]) > :nth-child(${target.closest("th, td").cellIndex + 1}) > .${target.className}:enabled`;
    const all = [...(target.closest(".menu")?.children ?? table.querySelectorAll(inColumn))].filter((one) => one.offsetParent);
    all[all.indexOf(target) + step]?.focus();
    event.preventDefault();
  }

  form.querySelector("#add-variable").onclick = addVariable;
  form.querySelector("#no-match button").onclick = () => {
    rowOf(filter.value.trim()).querySelector("td .more")?.focus();
    editor.filter();
  };
  form.onsubmit = (event) => {
    if (isSingle) return;
    event.preventDefault();
    whileBusy(reviewAll);
  };
  form.addEventListener("keydown", (event) => (event.key === "Escape" ? closeMenu() : move(event)));
  document.addEventListener("click", ({ target }) => target.matches(".more") || closeMenu());

  if (deletion) deletion.onclick = deleteApplication;
  if (restoration) restoration.onclick = () => whileBusy(() => restoreEnvironments(columns.filter(isRestorable)));

  const asked = isSingle ? [] : remember((earlier) => [...earlier, ...query.getAll("env").map((name) => name.trim())]);
  columns.push(...asked.filter((name) => !columns.some((column) => column.name === name)).map(newColumn));
  // Listings hide an environment without access. Production is assumed, so its lock does not show whether it exists.
  const lacksProduction = !isSingle && !columns.some(isProduction) && columns.some(({ name }) => /^(dev|development|staging)$/.test(name));
  if (lacksProduction) columns.push({ ...newColumn(columns.some(({ name }) => name === "development") ? "production" : "prod"), isAssumed: true });
  filter.value = query.get("q") ?? "";
  Promise.all(columns.map(load)).then(() => {
    // The folder of an environment may hold only other applications.
    columns = columns.filter((column) => !isUncreated(column) || asked.includes(column.name) || isOpened(column));
    table.rows[0].replaceChildren(table.rows[0].cells[0], ...columns.map(({ heading }) => heading));
    // A busy form dims its buttons, so each would otherwise be styled and laid out twice.
    form.ariaBusy = null;
    draw();
    keyward.prepare(form);
  });
}, { once: true });
