package tests

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "quorate/tests/etcd/cluster"
)

// The expressions are extracted from the jsonnet files, because rendering the dashboard needs a library from outside etcd's repository.
var (
	alertPattern    = regexp.MustCompile(`(?s)alert: '(\w+)',\s+expr: \|\|\|(.*?)\|\|\|`)
	panelPattern    = regexp.MustCompile(`'(.*\$cluster.*)' % `)
	selectorPattern = regexp.MustCompile(`\w+\{[^}]*\}`)
)

func findInMixin(t *testing.T, file string, pattern *regexp.Regexp, count int) [][]string {
	matches := pattern.FindAllStringSubmatch(string(Must(os.ReadFile(os.Getenv("QUORATE_ETCD_SOURCE")+"/contrib/mixin/"+file))), -1)
	if len(matches) != count {
		t.Fatalf("%s has %d expressions instead of %d", file, len(matches), count)
	}
	return matches
}

// expand fills in the mixin's default configuration and Grafana's variables.
func expand(template string) string {
	const selector = `job=~".*etcd.*"`
	return strings.NewReplacer(
		"{%s, %s=", "{"+selector+", job=", "%(etcd_selector)s", selector, "%(clusterLabel)s", "job",
		"%(etcd_instance_labels)s", "instance", "%(network_failure_range)s", "120", "$cluster", "etcd", "$__rate_interval", "1m",
	).Replace(template)
}

type prometheus struct {
	t       *testing.T
	address string
}

func startPrometheus(t *testing.T, c *Cluster) prometheus {
	var targets []string
	for _, m := range c.Members {
		targets = append(targets, strings.TrimPrefix(m.ClientURL, "http://"))
	}
	// The interval is also the timeout of a scrape, so a shorter one fails on a busy machine.
	config := fmt.Sprintf("scrape_configs: [{job_name: etcd, scrape_interval: 5s, static_configs: [{targets: %s}]}]", Must(json.Marshal(targets)))
	p := prometheus{t, Address()}
	NewProcess(t, Tool("prometheus/bin/prometheus"), "--config.file="+writeFile(t, config),
		"--storage.tsdb.path="+t.TempDir(), "--web.listen-address="+p.address).Start().AwaitOutput("Server is ready")
	return p
}

// query returns the value of each series. An invalid expression fails the test.
func (p prometheus) query(expression string) (values []float64) {
	response := Must((&http.Client{Timeout: Patience}).PostForm("http://"+p.address+"/api/v1/query", url.Values{"query": {expression}}))
	defer response.Body.Close()
	var answer struct {
		Status, Error string
		Data          struct{ Result []struct{ Value [2]any } }
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil || answer.Status != "success" {
		p.t.Fatalf("%s: %s %s %v", expression, response.Status, answer.Error, err)
	}
	for _, series := range answer.Data.Result {
		values = append(values, Must(strconv.ParseFloat(series.Value[1].(string), 64)))
	}
	return values
}

// expect returns an error unless the expression has exactly these values.
func (p prometheus) expect(expression string, expected ...float64) error {
	if values := p.query(expression); !slices.Equal(values, expected) {
		return fmt.Errorf("%s is %v instead of %v", expression, values, expected)
	}
	return nil
}

func TestPrometheusEvaluatesTheAlertsAndDashboardsOfEtcd(t *testing.T) {
	panels := slices.Concat(
		findInMixin(t, "dashboards/targets.libsonnet", panelPattern, 16),
		findInMixin(t, "dashboards/etcd-grafana7x.libsonnet", panelPattern, 19))
	var membersDown string
	var inputs []string
	alerts := findInMixin(t, "alerts/alerts.libsonnet", alertPattern, 15)
	for _, alert := range alerts {
		inputs = append(inputs, selectorPattern.FindAllString(expand(alert[2]), -1)...)
		if alert[1] == "etcdMembersDown" {
			membersDown = alert[2]
		}
	}
	if len(inputs) != 24 {
		t.Fatalf("the alerts have %d selectors instead of 24", len(inputs))
	}

	c := New(t, Ours(), 3, nil).Start()
	var clients []*clientv3.Client
	for _, m := range c.Members {
		client := c.Client(m)
		receiveOpen(t, "the watch", client.Watch(t.Context(), "key", clientv3.WithCreatedNotify()))
		Must(client.KeepAlive(t.Context(), Must(client.Grant(t.Context(), 600)).ID))
		clients = append(clients, client)
	}
	p := startPrometheus(t, c)

	// Rates need two scrapes, and quantiles need requests between them.
	Eventually(t, "queries lack data", func(context.Context) (err error) {
		time.Sleep(time.Second) // A round has 60 queries, and their results change only with a scrape.
		for _, client := range clients {
			put(t, client, "key", "value")
			awaitKeys(t, client, "key", 1)
		}
		for _, panel := range panels {
			query := expand(panel[1])
			values := p.query(query)
			if len(values) == 0 || slices.ContainsFunc(values, math.IsNaN) || slices.Min(values) < 0 {
				err = errors.Join(err, fmt.Errorf("%s is %v", query, values))
			}
		}
		for _, selector := range inputs {
			err = errors.Join(err, p.expect("count(count by (instance) ("+selector+"))", 3))
		}
		return errors.Join(err, p.expect(expand(membersDown)))
	})
	// Whether the other alerts fire depends on the speed of the machine, but Prometheus must be able to evaluate them.
	for _, alert := range alerts {
		p.query(expand(alert[2]))
	}

	killed := c.Members[(slices.Index(c.Members, c.Leader())+1)%3]
	killed.Signal(syscall.SIGKILL)
	// The left side of the alert's `or` counts failed scrapes. It hides the right side, which counts the members' failed sends.
	for _, expression := range []string{membersDown, strings.Replace(membersDown, "(up{", "(no_such_metric{", 1)} {
		Eventually(t, "etcdMembersDown does not report one member", func(context.Context) error {
			return p.expect(expand(expression), 1)
		})
	}
}
